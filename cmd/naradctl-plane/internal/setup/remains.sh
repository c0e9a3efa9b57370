# Prints what is left after a removal, each with the command that removes it, and changes nothing. The caller sets
# $package, $agent, $controller, $stores, $restore and $searched.
set +eu
exec 2>/dev/null
quote() {
  case $1 in
  *[!A-Za-z0-9_./@:+-]*) printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")" ;;
  *) printf %s "$1" ;;
  esac
}
show() { # show PATH DESCRIPTION [COMMAND]
  [ -e "$1" ] || return 0
  case $1 in
  *[[:cntrl:]]*) printf '%s (%s)\n' "$(printf %s "$1" | tr '[:cntrl:]' '?')" "$2" ;;
  *) printf '%s (%s%s)\n' "$1" "$2" "${3:+; to remove: $3}" ;;
  esac
}
file() { show "$1" "$2" "rm $(quote "$1")$3"; }
live() { [ ! -e "$1" ] || show "$1" "$(timeout 10 du -sxh "$1" | head -n 1 | cut -f 1), $2" "$3"; }
data() { live "$1" "$2" "rm -r $(quote "$1")"; }
old_copy="an old copy, which may hold data that the service lacks: check before you delete it"
last_copy="if its node was forgotten, they may be the last ones, so first recover them as in docs/runbooks/kept-copy.md"
foreign="files that no move has copied: check before you delete them"
fence="the fence that keeps a server from starting there, which can also break its package's tools and upgrades"
notice=FENCED-BY-NARADCTL-PLANE.txt
notice_text='^(naradctl-plane (adopted|has frozen|is) |This partition is not served|This is a copy of a partition)'

# traces lists what the agent has left at or next to a service's path.
traces() {
  if [ -f "$1" ] && { [ ! -s "$1" ] || grep -qE "$notice_text" "$1"; }; then
    file "$1" "$fence"
  fi
  show "$1/$notice" "$fence; the mount point also needs its owner and mode back" \
    "find $(quote "$1") -maxdepth 1 '(' -lname $notice/fenced -o -name $notice ')' -delete"
  for left in "$1".away "$1".away-[0-9]* "$1".away.being-deleted-* "$1"/.naradctl-plane.away*; do
    data "$left" "$old_copy"
  done
  for left in "$1".foreign-[0-9]*; do data "$left" "$foreign"; done
  for left in "$1"/naradctl-plane.*; do
    case $left in
    *.json | *.id) file "$left" "the agent's record of a released server, which runs without it" ;;
    *) file "$left" "written for a released server: check that the server no longer uses it" ;;
    esac
  done
}

stored() {
  for root in /var/lib/naradctl-plane-stores "$agent-stores" "$agent/stores" ${stores:+"$stores"}; do
    serves=
    for copy in "$root"/*/active/* "$root"/*/staged/* "$root"/*/quarantined/*; do
      # A copy that has moved away stays in "active", but is fenced: its files are in "away", and "data" is a notice.
      [ ! -d "$copy/data" ] || case $copy in
      "$root"/*/active/*) serves=yes && live "$copy/data" "a service's data: keep it" && traces "$copy/data" ;;
      *) data "$copy/data" "$old_copy" ;;
      esac
      data "$copy/away" "$old_copy"
      adopted=$(sed -n 's/.*"adopted":"\([^"]*\)".*/\1/p' "$copy/copy.json")
      [ -n "$adopted" ] || continue
      [ ! -d "$adopted" ] || live "$adopted" "a service's data or an old copy: check before you delete it"
      traces "$adopted"
    done
    for entry in "$root"/*/former/*.path "$root"/*/foreign/*; do
      [ ! -e "$entry" ] || case $entry in
      */former/*.path) traces "$(cat "$entry")" ;;
      *.path) data "$(cat "$entry")" "$foreign" ;;
      *) data "$entry" "$foreign" ;;
      esac
    done
    removal="rm -r $(quote "$root")"
    [ -z "$serves" ] || removal=
    show "$root" "the stores' records, and any data listed within it" "$removal"
    [ -z "$serves" ] || case $root in "$agent"/*) agent_serves=yes ;; esac
  done
  if [ -n "$agent_serves" ]; then
    live "$agent" "the agent's directory, which holds a service's data: keep it"
  else
    data "$agent" "the agent's directory, which may hold old copies: $last_copy"
  fi
}

# Earlier releases did not record their fences, and an operator may have deleted the records, so search for them too.
unrecorded() {
  [ -n "$searched" ] || return 0
  timeout 15 find $searched -maxdepth 4 \( -name '*[[:cntrl:]]*' -o -name 'naradctl-plane*' -type d -o -name '*.away*' \
    -o -path /var/lib/docker -o -path /var/lib/containers -o -path /var/lib/dpkg \) -prune \
    -o \( -name naradctl-plane.json -o -name "$notice" \) -printf '%h\n' \
    -o -type f -size -3 -size +100c -exec grep -lE "$notice_text" {} + |
    while IFS= read -r path; do traces "$path"; done
}

agent_serves=
{ stored; unrecorded; } | awk '!listed[$0]++'
data "$controller" "the controller's directory"
for old in "$controller".before-restore.*; do data "$old" "a controller's directory from before a restore"; done
data "$restore" "the backup of an unfinished restore"
systemctl list-units --plain --no-legend --state=active 'naradctl-plane-db-*' | while read -r unit _; do
  echo "$unit (runs a released server until the next boot: check that the server's own unit is enabled)"
done
for dropin in /etc/systemd/system/*.service.d/naradctl-plane-gate.conf; do
  file "$dropin" "keeps that unit from starting on an old copy: remove it to use the unit again" \
    " && systemctl daemon-reload"
done
find /etc/naradctl-plane /etc/systemd/system/naradctl-plane-* ! -type d | while read -r path; do
  file "$path" "not written by setup, or edited"
done
case $package in
dpkg) echo "the package (dpkg --purge naradctl-plane)" ;;
rpm) echo "the package (rpm -e naradctl-plane)" ;;
esac
! getent passwd naradplane >/dev/null || echo "the user naradplane (userdel naradplane)"
