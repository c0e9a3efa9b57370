#!/bin/bash
# Kills the server, the agent and the whole host, on each side and in each phase of the moves of a PostgreSQL and a Redis
# that keep their units. It needs the binary with fault points. Its last line is the verdict.
. /units-lib.sh
# Each phase is a fault point of the destination's agent, at which the move waits for the kill.
phases=${PHASES:-"move.converged move.frozen move.installed move.flipped move.opened"}

faults() { # faults HOST METHOD [BODY]
  local tls=~/.config/naradctl-plane/clusters/default
  curl -fsS --cacert $tls/ca.crt --cert $tls/admin@setup.crt --key $tls/admin@setup.key -X "$2" -d "${3:-}" "https://$1:7500/debug/faults"
}
reached() { faults "$1" GET | grep -qF "\"$2\""; }
settled() { naradctl-plane cluster moves | grep -q "no moves in flight"; }

say "node-3 runs the controller, and both databases sync every write"
install_databases node-1
ssh node-1 'redis-cli config set appendonly yes appendfsync always; redis-cli config rewrite' >/dev/null
ssh node-2 systemctl enable -q --now postgresql redis-server
naradctl-plane setup node-1 node-2 node-3 --stores postgresql,redis --controllers node-3 >/dev/null
for t in shop cache; do
  prints "runs in ${unit[$t]}" naradctl-plane store adopt $t --store "${store[$t]}" --node node-1 --keep-unit
  naradctl-plane cluster move start $t/0 --to node-2 --dry-run >/tmp/output 2>&1 || follow
  start_client $t
done

trials=0
for phase in $phases; do
  for side in source destination; do
    for victim in server agent host; do
      for t in ${TOPICS:-shop cache}; do
        from=$(owner $t) && to=$(other "$from")
        if [ $side = source ]; then host=$from; else host=$to; fi
        say "$t at $phase: the $victim of the $side, $host"
        faults "$to" DELETE
        faults "$to" POST "{\"point\":\"$phase\",\"action\":\"block\"}"
        naradctl-plane cluster move start $t/0 --to "$to" >/dev/null 2>&1
        eventually reached "$to" "$phase"
        case $victim in
        server) ssh "$host" systemctl kill -s KILL "${unit[$t]}" 2>/dev/null || true ;; # it may have stopped already
        agent) ssh "$host" systemctl kill -s KILL --kill-whom=main naradctl-plane-agent ;;
        host) reboot_host "$host" -ff ;;
        esac
        eventually faults "$to" DELETE
        eventually settled
        [ "$(owner $t)" = "$to" ]
        eventually serves $t "$to"
        refuses $t "$from"
        has_every_write $t "$to"
        eventually status_is_ok
        trials=$((trials + 1))
      done
    done
  done
done
for t in shop cache; do stop_client $t && has_every_write $t "$(owner $t)"; done
echo "verdict: PASS $trials kills, $(cat /tmp/*.ledger | wc -l) writes kept in ${SECONDS}s"
