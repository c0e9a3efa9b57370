# Prints what is left after a removal, and changes nothing. The caller sets $package, $agent, $controller,
# $stores and $restore.
set +e
exec 2>/dev/null
show() { [ ! -e "$1" ] || printf '%s (%s)\n' "$1" "$2"; }
data() { [ ! -e "$1" ] || show "$1" "$(timeout 10 du -sxh "$1" | cut -f 1), $2"; }
old_copy="an old copy, which may hold data that the service lacks: check before you delete it"

for root in /var/lib/naradctl-plane-stores "$agent-stores" "$agent/stores" ${stores:+"$stores"}; do
  for copy in "$root"/*/active/* "$root"/*/staged/* "$root"/*/quarantined/*; do
    case $copy in
    "$root"/*/active/*) what="a service's data: keep it" ;;
    *) what=$old_copy ;;
    esac
    # A copy that has moved away stays in "active", but is fenced: its files are in "away", and "data" is a notice.
    [ ! -d "$copy/data" ] || data "$copy/data" "$what"
    data "$copy/away" "$old_copy"
    adopted=$(sed -n 's/.*"adopted":"\([^"]*\)".*/\1/p' "$copy/copy.json")
    [ -n "$adopted" ] || continue
    suffix=$(sed -n 's/.*"away_suffix":"\([^"]*\)".*/\1/p' "$copy/copy.json")
    if [ -e "$adopted.away$suffix" ]; then
      data "$adopted.away$suffix" "$old_copy"
      [ -d "$adopted" ] || show "$adopted" "the fence that keeps a server from starting on that copy"
    else
      data "$adopted" "a service's data or an old copy: check before you delete it"
    fi
  done
  show "$root" "the stores' records, and any data listed within it"
done
data "$agent" "the agent's directory, which may hold old copies"
data "$controller" "the controller's directory"
for old in "$controller".before-restore.*; do data "$old" "a controller's directory from before a restore"; done
data "$restore" "the backup of an unfinished restore"
systemctl list-units --plain --no-legend --state=active 'naradctl-plane-db-*' | while read -r unit _; do
  echo "$unit (runs a released server until the next boot: check that the server's own unit is enabled)"
done
for dropin in /etc/systemd/system/*.service.d/naradctl-plane-gate.conf; do
  show "$dropin" "keeps that unit from starting on an old copy: remove it to use the unit again"
done
find /etc/naradctl-plane /etc/systemd/system/naradctl-plane-* ! -type d | while read -r file; do
  show "$file" "not written by setup, or edited"
done
case $package in
dpkg) echo "the package (dpkg --purge naradctl-plane)" ;;
rpm) echo "the package (rpm -e naradctl-plane)" ;;
esac
! getent passwd naradplane >/dev/null || echo "the user naradplane (userdel naradplane)"
