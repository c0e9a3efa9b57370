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
