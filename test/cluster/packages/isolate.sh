#!/bin/bash
# isolate.sh COMMAND… runs a command in mount and PID namespaces of its own. Its mounts and processes end when it
# exits, and when this script or its caller is killed.
set -euo pipefail
[ $$ = 1 ] || exec setpriv --pdeathsig KILL unshare --mount --pid --kill-child --mount-proc "$0" "$@"
# The new namespace has a copy of every mount. A concurrent test could not release its FUSE or loop file system while
# that copy exists.
findmnt --raw --noheadings --output TARGET,FSTYPE,SOURCE | while read -r target type source; do
  case $target in /tmp/* | /var/tmp/* | "${TMPDIR:-/tmp}"/*) ;; *) continue ;; esac
  case $type:$source in fuse* | *:/dev/loop*) umount --lazy --no-canonicalize "$(printf %b "$target")" || true ;; esac
done
exec "$@"
