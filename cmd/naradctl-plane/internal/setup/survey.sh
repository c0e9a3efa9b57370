# Prints facts about the host as KEY VALUE lines, and changes nothing. The caller sets $files, $written and $pending.
set +e
echo "time $(date +%s)"
echo "sudo $0"
echo "system $(uname -s) $(uname -m)"
echo "hostname $(uname -n)"
echo "machine $(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/1/ns/mnt) $(uname -n)"
[ -d /run/systemd/system ] || echo "missing systemd"
for program in bash flock getent sha256sum systemd-socket-activate systemd-sysusers timeout; do
  command -v $program >/dev/null || echo "missing $program"
done
for ip in $(hostname -I || ip -o addr show scope global | awk '{sub("/.*", "", $4); print $4}'); do echo "ip $ip"; done
ip -o addr show scope global | awk '{print "network " $4}'
cat /proc/net/tcp /proc/net/tcp6 | awk '$4 == "0A" {sub(".*:", "", $2); print "listening " $2}'
df -Pk /var/lib | awk 'NR == 2 {print "free " $4}'

changed=
if dpkg-query -W -f '${Status}' naradctl-plane | grep -qv -e not-installed -e config-files; then
  echo "package dpkg"
  changed=$(dpkg --verify naradctl-plane)
  packaged=$(dpkg -L naradctl-plane)
elif rpm -q naradctl-plane >/dev/null; then
  echo "package rpm"
  changed=$(rpm -V naradctl-plane)
  packaged=$(rpm -ql naradctl-plane)
fi
if [ -f /usr/bin/naradctl-plane ]; then
  echo "binary $(sha256sum </usr/bin/naradctl-plane)"
  echo "version $(timeout 20 /usr/bin/naradctl-plane version)"
fi
for file in $files; do
  [ -e "$file" ] || continue
  sum=$(sha256sum <"$file" | cut -d ' ' -f 1)
  state=edited
  if [ -L "$file" ]; then
    :
  elif grep -qxF "$sum  $file" "$written"; then
    state=written
  elif echo "$packaged" | grep -qxF "$file" && ! echo "$changed" | grep -q "^..5.* $file\$"; then
    state=packaged
  fi
  echo "file $file $sum $state"
done
for file in controller.yaml agent.yaml tls/ca.crt tls/host.crt; do
  [ ! -e /etc/naradctl-plane/$file ] || echo "$file $(base64 -w 0 /etc/naradctl-plane/$file)"
done
[ ! -s /etc/naradctl-plane/tls/host.key ] || [ -e "$pending/certificate" ] || echo "key yes"
[ ! -e "$pending/removal" ] || echo "removal $(cat "$pending/removal")"

for daemon in controller agent; do
  unit=naradctl-plane-$daemon
  variable=NARADPLANE_$(echo $daemon | tr a-z A-Z)_DATA_DIR
  dir=$(systemctl show -p Environment --value $unit | xargs -n 1 | sed -n "s/^$variable=//p")
  dir=${dir:-/var/lib/naradctl-plane/$daemon}
  echo "$daemon.dir $dir"
  ls -A "$dir" | grep -qvxF lost+found && echo "$daemon.data yes"
  if systemctl is-active -q $unit; then
    echo "$daemon.running yes"
    readlink "/proc/$(systemctl show -p MainPID --value $unit)/exe" | grep -q ' (deleted)$' && echo "$daemon.stale yes"
    started=$(date -d "$(TZ=UTC systemctl show -p ExecMainStartTimestamp --value $unit)" +%s)
    [ "$(stat -L -c %Z /etc/naradctl-plane/tls/ca.crt)" -gt "$started" ] && echo "$daemon.predates yes"
  fi
  [ ! -e "$pending/$daemon" ] || echo "$daemon.stale yes"
done
