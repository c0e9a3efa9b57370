# Removes the product from a host whose daemons are stopped. The caller sets $written, $pending, $package, $removal
# and $controller_files. It deletes only what it names, and a directory that may hold a service's files only if that is empty.
etc=/etc/naradctl-plane lib=/var/lib/naradctl-plane dropins=/etc/systemd/system/naradctl-plane-agent.service.d

# The daemons' state and key go only if the removal was recorded, after the cluster's leader had agreed.
if [ -e "$removal" ]; then
  rm -f $etc/tls/host.key $etc/tls/host.crt $dropins/path-????????.conf
  for name in $controller_files; do rm -rf --one-file-system "$lib/controller/$name"; done
  rm -rf --one-file-system $lib/agent/controller-backups $lib/agent/store-directories.json $lib/agent/store-ledger.json
  # Old copies of logs are readable only with the agent's database.
  if [ -z "$(find $lib/agent/store -mindepth 2 -type f ! -path "*/store/trash/*" 2>/dev/null | head -n 1)" ]; then
    rm -rf --one-file-system $lib/agent/agentdb $lib/agent/store $lib/agent/LOCK $lib/agent/.health-probe
  fi
fi
if [ -e "$written" ]; then
  while read -r sum file; do
    case $package:$file in ?*:/usr/*) continue ;; esac
    if [ -f "$file" ] && [ ! -L "$file" ] && [ "$(sha256sum <"$file")" = "$sum  -" ]; then rm "$file"; fi
  done <"$written"
fi
# A database whose gate is open must still start without the program. A closed gate stays closed.
for dropin in /etc/systemd/system/*.service.d/naradctl-plane-gate.conf; do
  [ -f "$dropin" ] || continue
  if [ -e "$(sed -n 's/^# Open while this file exists: //p' "$dropin")" ]; then
    rm "$dropin"
    rmdir "${dropin%/*}" 2>/dev/null || true
  fi
done
[ -n "$package" ] || rm -f /usr/bin/naradctl-plane /usr/bin/.naradctl-plane.new
systemctl daemon-reload
systemctl reset-failed naradctl-plane-agent naradctl-plane-controller 2>/dev/null || true
sync -f /etc
rm -rf "$written" "$pending"
doc=/usr/share/doc/naradctl-plane
rmdir $etc/tls $etc $dropins $lib/controller $lib/agent $lib $doc/stores $doc/docs/*/ $doc/docs $doc \
  /var/lib/naradctl-plane-stores 2>/dev/null || true
