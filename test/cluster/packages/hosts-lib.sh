# Sourced by readme.sh and docker.sh. Their workstation is also the client of the service that moves, and keeps a
# ledger of the acknowledged writes. They set $hosts first, and define "put HOST ID" and "list HOST".
. /setup-lib.sh
export LC_ALL=C.UTF-8
ledger=/tmp/ledger
trap 'echo "verdict: FAIL in ${BASH_SOURCE[0]}:$LINENO (callers: ${BASH_LINENO[*]}): $BASH_COMMAND"' ERR
trap '[ $? = 0 ] || { naradctl-plane cluster status -o wide; naradctl-plane cluster moves --history -o wide; }' EXIT

example() { # example PAGE TEXT: prints the page's first block of shell commands that contains TEXT
  awk -v text="$2" '
    $0 == "```sh" { inside = 1; block = ""; next }
    inside && $0 == "```" { inside = 0; if (index(block, text)) { printf "%s", block; exit } }
    inside { block = block $0 "\n" }' "/manual/$1"
}
enter() { # enter LINE: runs a command line, and keeps its output for "follow"
  echo "\$ $1"
  timeout 600 bash -c "$1" </dev/null 2>&1 | tee /tmp/output
}

start_client() { # offers each write to every host, until one acknowledges it
  local h id=0
  : >$ledger
  until [ -e /tmp/stop ]; do
    for h in $hosts; do
      id=$((id + 1))
      if put "$h" $id >/dev/null 2>&1; then echo "$id $h" >>$ledger && break; fi
    done
    sleep 0.1
  done &
  client=$!
}
stop_client() {
  touch /tmp/stop
  wait $client
}
acknowledged_by() { [ "$(tail -n 10 $ledger | grep -c " $1$")" = 10 ]; } # that host took the last ten writes
writers() { cut -d ' ' -f 2 $ledger | uniq | xargs; }                      # the hosts that took writes, in order
has_every_write() {
  local missing
  cut -d ' ' -f 1 $ledger | sort >/tmp/acknowledged
  list "$1" | sort >/tmp/stored
  missing=$(comm -23 /tmp/acknowledged /tmp/stored | xargs)
  [ -z "$missing" ] || { echo "$1 lacks the acknowledged writes $missing" && false; }
}
audits_passed() { [ "$(naradctl-plane cluster moves --history | grep -c ' flipped .* passed$')" = "$1" ]; }
status_is_ok() { [ "$(naradctl-plane cluster status --check | sed -n 1p | cut -d ' ' -f 1)" = OK ]; }
