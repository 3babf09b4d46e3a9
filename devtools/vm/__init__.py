"""Virtual machines with Debian's own kernel and boot process, as hosts for the playbooks."""
