# shellcheck shell=bash
# Functions that run a suite as timed stages. Source this file in the root of the checkout.
#
#   begin                   starts the suite
#   stage COMMAND...        runs a command. A failure does not stop the later stages
#   background TARGET...    makes the targets in turn, with the CPU time that the stages leave unused
#   await TARGET            waits until the background has made a target
#   await_background        waits until the background has made all targets
#   report                  waits for the background, prints the table of durations, and fails if anything failed

begin() {
  stages=$(mktemp -d) began=$SECONDS lane= failed=0
  : >"$stages/table"
  trap 'kill -- $(jobs -p) ${lane:+"-$lane"} 2>/dev/null; rm -rf "$stages"' EXIT
  trap 'exit 130' INT TERM
}

clock() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

log_of() { echo "$stages/$(tr -c 'a-zA-Z0-9\n' - <<<"$1").log"; }

# timed LANE COMMAND... runs a command and adds its row to the table. Its output goes to a file, because a process
# that outlives the command would keep a pipe open.
timed() {
  local name=${*:2} log result=ok wall user system TIMEFORMAT='%0R %0U %0S'
  log=$(log_of "$name")
  echo "=== $name" >>"$log"
  # Without the subshell, time would add the CPU time of a background lane that ends meanwhile.
  (time "${@:2}" >>"$log" 2>&1 </dev/null) 2>"$log.time" || result=FAILED failed=1
  read -r wall user system < <(tail -n 1 "$log.time")
  echo "=== $name: $result after $(clock "$wall")" >>"$log"
  printf '%s\t%s\t%s\t%s\t%s\n' "$name" "$1" "$(clock "$wall")" "$(clock $((user + system)))" $result >>"$stages/table"
}

stage() {
  local log marker follower
  log=$(log_of "$*")
  : >"$log"
  # tail prints the rest of the log and exits once the marker process has ended.
  sleep 7d &
  marker=$!
  tail -n +1 -s 0.2 -f --pid=$marker "$log" &
  follower=$!
  timed foreground "$@"
  kill $marker
  wait $marker $follower 2>/dev/null
}

# The background has a session of its own, because Linux shares the CPUs between sessions before it considers
# priorities. Only work without deadlines belongs there.
background() {
  # shellcheck disable=SC2016
  setsid bash -c '. internal/tools/stages.sh; stages=$0
    { echo 19 >/proc/self/autogroup; chrt --idle -p 0 $$ || renice -n 19 $$; } >/dev/null 2>&1
    for target; do timed background make "$target"; done
    exit "${failed:-0}"' "$stages" "$@" &
  lane=$! queued=("$@")
}

finished() { grep -q "^make $1"$'\t' "$stages/table"; }

await() { until finished "$1" || ! kill -0 "$lane" 2>/dev/null; do sleep 1; done; }

await_background() { await "${queued[-1]}"; }

report() {
  local name target
  if [ -n "$lane" ]; then
    wait "$lane" || failed=1
    lane=
    for target in "${queued[@]}"; do
      cat "$(log_of "make $target")"
      finished "$target" || printf 'make %s\tbackground\t-\t-\tFAILED\n' "$target" >>"$stages/table"
    done
  fi
  while read -r name; do
    printf '\n=== %s failed. Its output ended with:\n' "$name"
    tail -n 60 "$(log_of "$name")"
  done < <(awk -F '\t' '$5 != "ok" { print $1 }' "$stages/table")
  echo
  {
    printf 'STAGE\tLANE\tTIME\tCPU\tRESULT\n'
    cat "$stages/table"
    printf 'total\t\t%s\n' "$(clock $((SECONDS - began)))"
  } | awk -F '\t' '{ printf "%-28s %-10s %7s %7s  %s\n", $1, $2, $3, $4, $5 }'
  return $failed
}
