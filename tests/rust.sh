#!/usr/bin/env bash
# `run` runs the Rust tests. If Valkey is not installed, it leaves out the tests that need Valkey, and `report` names them.
# These are the tests of the real server with "valkey" in their names. With CI=true, tests/setup.sh requires Valkey.
set -euo pipefail
action=${1:?usage: rust.sh run|report}
cd "$(dirname "$0")/.."

left_out=()
if [[ ! -x tests/clients/.work/valkey/bin/valkey-server ]]; then
    listed=$(cargo test --locked --quiet --test server -- --list valkey)
    mapfile -t left_out < <(sed -n 's/: test$//p' <<<"$listed")
fi

if [[ $action == run ]]; then
    exec cargo test --locked -- --exact "${left_out[@]/#/--skip=}"
elif ((${#left_out[@]})); then
    echo
    echo "NOT RUN: these ${#left_out[@]} comparisons with Valkey were left out, because Valkey is not installed:"
    printf '    %s\n' "${left_out[@]}"
    echo "To run them, install micromamba, mamba or conda. Then 'make rust-tests' installs Valkey 9.1 from conda-forge."
fi
