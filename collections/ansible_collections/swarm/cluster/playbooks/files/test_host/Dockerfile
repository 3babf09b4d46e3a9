# plugin_utils/local_engine.py writes the directory "lists" from host.toml.
ARG BASE_IMAGE
FROM $BASE_IMAGE
COPY lists /tmp/lists
RUN set -eu; \
    . /etc/os-release; \
    packages=/tmp/lists/packages-${VERSION_CODENAME:-}; \
    [ -f "$packages" ] || { echo "the base image is $PRETTY_NAME, but must be Debian 12 or 13" >&2; exit 1; }; \
    apt-get update --error-on=any; \
    DEBIAN_FRONTEND=noninteractive xargs --arg-file="$packages" \
        apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-unsafe-io; \
    xargs --arg-file=/tmp/lists/masked systemctl mask; \
    systemctl set-default multi-user.target; \
    if grep -qx haproxy "$packages"; then systemctl disable haproxy; fi; \
    apt-get clean; \
    rm -rf /tmp/lists /var/lib/apt/lists/* /etc/ssh/ssh_host_* /usr/sbin/policy-rc.d /var/lib/dbus/machine-id; \
    : >/etc/machine-id
COPY rootfs /
ENV container=docker
CMD ["/usr/local/sbin/host-init"]
