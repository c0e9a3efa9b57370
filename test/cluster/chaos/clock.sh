#!/usr/bin/env bash
# clock.sh OUT builds the binary with fault points and a settable wall clock, by patching time.Now.
#
# With an overlay, go build would recompile every package that imports time. The patch leaves the package's export data
# unchanged, so this script compiles only time and links it with the cached packages of `make build-faults`. The linker
# verifies that the export data matches.
set -euo pipefail
cd "$(dirname "$0")/../../.."
export CGO_ENABLED=0
go=${GO:-go} out=$1 work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
faults=$("$go" list ./internal/faults)
src=$("$go" env GOROOT)/src/time/time.go
# Export data has line numbers and the indexes of variables, so the patch moves no line and adds no variable.
sed 's/^\tsec, nsec, mono := runtimeNow()$/&; sec += wallStep()/' "$src" >"$work/time.go"
printf '\n//go:linkname wallStep %s.wallStepSeconds\nfunc wallStep() int64\n' "$faults" >>"$work/time.go"
[ "$(grep -c 'sec += wallStep' "$work/time.go")" = 1 ] || { echo "clock.sh: time.Now of this Go version reads the clock in another way" >&2; exit 1; }
printf '{"Replace":{"%s":"%s"}}\n' "$src" "$work/time.go" >"$work/overlay.json"
entry='{{if .Export}}packagefile {{.ImportPath}}={{.Export}}{{end}}'
"$go" list -export -deps -tags faults -f "$entry" ./cmd/naradctl-plane >"$work/packages"
main=$(tail -n 1 "$work/packages" | cut -d = -f 2-)
grep -v '^packagefile time=' "$work/packages" >"$work/importcfg"
"$go" list -export -overlay "$work/overlay.json" -f "$entry" time >>"$work/importcfg"
mkdir -p "$(dirname "$out")"
"$go" tool link -w -importcfg "$work/importcfg" -X "$faults.patchedClock=true" -o "$out" "$main"
