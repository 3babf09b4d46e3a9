"""The access log: HAProxy writes records to a ring in its memory, and the agent keeps the latest ones.

Unlike a syslog socket, the ring keeps records while the agent is stopped, and needs no permission from
SELinux. After a reload, the old process's last requests are not collected.
"""
