#!/bin/sh
# Creates the user and reloads the units. No daemon is started or restarted.
set -e
systemd-sysusers naradctl-plane.conf
# Not recursive. This also repairs a directory that an earlier unit handed to an agent running as root.
install -d -o naradplane -g naradplane -m 700 /var/lib/naradctl-plane
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
for unit in /etc/systemd/system/naradctl-plane-*.service; do
  [ ! -f "$unit" ] || echo "$unit overrides the package's unit: delete it, then systemctl daemon-reload"
done
