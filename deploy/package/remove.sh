#!/bin/sh
# Stops the daemons on removal only (dpkg passes "remove", rpm passes 0). Data and configuration are kept.
set -e
case "$1" in
remove | 0) ;;
*) exit 0 ;;
esac
if [ -d /run/systemd/system ]; then
  systemctl disable --now naradctl-plane-agent naradctl-plane-controller
fi
# A database whose gate is open must still start without the program. A closed gate stays closed.
for dropin in /etc/systemd/system/*.service.d/naradctl-plane-gate.conf; do
  [ -f "$dropin" ] || continue
  if [ -e "$(sed -n 's/^# Open while this file exists: //p' "$dropin")" ]; then
    rm "$dropin"
    rmdir "${dropin%/*}" 2>/dev/null || true
  else
    echo "$dropin stays: it keeps that unit from starting on an old copy"
  fi
done
