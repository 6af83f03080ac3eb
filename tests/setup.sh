#!/usr/bin/env bash
# Checks that the machine has all tools to build (`build`), test (`test`) or measure (`bench`). If packages are missing,
# root installs them with apt-get. Other users get a message with the names of the packages, and the script fails.
# For tests and benchmarks, installs Valkey in a directory that git ignores: few distributions have version 9.
# Without micromamba, mamba or conda, tests go on without Valkey, unless CI is true.
set -euo pipefail
purpose=${1:?usage: setup.sh build|test|bench}
cd "$(dirname "$0")/.."

packages=()

# need COMMAND PACKAGE: notes the package if the command is missing.
need() { command -v "$1" >/dev/null || packages+=("$2"); }

need cc build-essential
need make build-essential
if [[ $purpose == bench ]]; then
    need redis-server redis-server
    need python3 python3
    # The benchmarks can use either of the two Pythons. One of them must have matplotlib.
    python3 -c 'import matplotlib' 2>/dev/null || /usr/bin/python3 -c 'import matplotlib' 2>/dev/null \
        || packages+=(python3-matplotlib)
fi
if [[ $purpose == test ]]; then
    need c++ build-essential      # libFuzzer
    need redis-server redis-server # tests compare its replies
    need redis-cli redis-tools
    need redis-benchmark redis-tools
    need shellcheck shellcheck
    need tclsh tcl
    need dpkg-source dpkg-dev
    need node nodejs
    need npm npm
    need python3 python3
    need ps procps
    need prlimit util-linux
    need ip iproute2              # network namespaces for the nodes of a cluster
    if [[ $(id -u) == 0 ]]; then
        need mkfs.ext4 e2fsprogs  # for the test of a full disk
    fi
    python3 -c 'import ensurepip, venv' 2>/dev/null || packages+=(python3-venv)
fi

if ((${#packages[@]})); then
    mapfile -t packages < <(printf '%s\n' "${packages[@]}" | sort -u)
    if ! command -v apt-get >/dev/null || [[ $(id -u) != 0 ]]; then
        echo "Packages are missing. Install these Debian packages, or those of your system, and run make again:" >&2
        echo "    apt-get install ${packages[*]}" >&2
        exit 1
    fi
    echo "Installing: ${packages[*]}"
    export DEBIAN_FRONTEND=noninteractive
    for attempt in 1 2 3 4; do
        if apt-get -q update && apt-get -q install -y --no-install-recommends "${packages[@]}"; then
            break
        elif ((attempt == 4)); then
            echo "apt-get could not install: ${packages[*]}" >&2
            exit 1
        fi
        sleep $((attempt * 5))
    done
fi

wanted=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
if ! command -v cargo >/dev/null; then
    echo "cargo is missing. Install Rust $wanted or newer with rustup, then run make again. The Debian package is too old." >&2
    exit 1
fi
found=$(cargo --version | sed 's/^cargo \([0-9.]*\).*/\1/')
if [[ $(printf '%s\n' "$wanted" "$found" | sort -V | head -n 1) != "$wanted" ]]; then
    echo "cargo has version $found, but $wanted or newer is needed. Run: rustup update" >&2
    exit 1
fi
if [[ $purpose == test ]]; then
    for component in fmt clippy; do
        if ! cargo "$component" --version >/dev/null 2>&1; then
            echo "cargo $component is missing. Run: rustup component add rustfmt clippy" >&2
            exit 1
        fi
    done
fi

valkey=$PWD/tests/clients/.work/valkey
if [[ $purpose != build && ! -x $valkey/bin/valkey-server ]]; then
    conda=$(command -v micromamba || command -v mamba || command -v conda) || {
        if [[ $purpose == test && ${CI:-} != true ]]; then
            echo "micromamba is missing, so Valkey is not installed. The comparisons with Valkey are left out."
            exit 0
        fi
        echo "Benchmarks, and tests with CI=true, need Valkey 9.1 from conda-forge. Install micromamba, then run make again." >&2
        exit 1
    }
    echo "Installing Valkey in $valkey"
    "$conda" create --quiet --yes --prefix "$valkey" --channel conda-forge valkey-server=9.1
fi
