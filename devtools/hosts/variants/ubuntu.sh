#!/bin/sh
# Imitate Ubuntu 24.04 with docker-ce in a Debian 12 host image. /opt/python and /debs are already in place.
set -eu

# The package of systemd-resolved replaces this file, which the outer engine has mounted.
umount /etc/resolv.conf
DEBIAN_FRONTEND=noninteractive dpkg --install --skip-same-version /debs/*.deb
rm -r /debs
# Test hosts have no name server, so lookups are refused.
printf '[Resolve]\nDNS=127.0.0.1\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n' >/etc/systemd/resolved.conf
sed -i '/^exec /i umount /etc/resolv.conf\nln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf' \
    /usr/local/sbin/host-init

# ufw is on and admits only SSH.
ufw allow 22/tcp
sed -i 's/^ENABLED=.*/ENABLED=yes/' /etc/ufw/ufw.conf

# Debian's own Python programs keep the interpreter that has their libraries.
sed -i '1s/python3$/python3.11/' /usr/sbin/ufw /usr/bin/py3compile /usr/bin/py3clean
ln -sf /opt/python/bin/python3.12 /usr/bin/python3.12
ln -sf python3.12 /usr/bin/python3
rm -r /opt/python/lib/python3.12/ensurepip # Ubuntu has it in python3-venv

rename_package() {
    sed -i -E "s/^Package: $1\$/Package: $2/; /^Depends:/s/ $1([ ,]|\$)/ $2\1/" /var/lib/dpkg/status
    for file in "/var/lib/dpkg/info/$1".*; do mv "$file" "/var/lib/dpkg/info/$2.${file##*.}"; done
}
rename_package docker.io docker-ce
rename_package containerd containerd.io
sed -i '/^Package: docker-ce$/,/^$/{/^Conflicts:/d}' /var/lib/dpkg/status
mkdir -p /tmp/cli/DEBIAN
cat >/tmp/cli/DEBIAN/control <<END
Package: docker-ce-cli
Version: 5:0
Architecture: all
Maintainer: swarm-agent
Conflicts: docker.io, docker-cli
Description: placeholder that keeps Debian's Docker packages out
END
dpkg-deb --build /tmp/cli
dpkg --install /tmp/cli.deb

cat >/usr/lib/os-release <<END
PRETTY_NAME="Ubuntu 24.04 LTS"
NAME="Ubuntu"
VERSION_ID="24.04"
VERSION_CODENAME=noble
ID=ubuntu
ID_LIKE=debian
END
