# shellcheck shell=bash
# Part of the scripts in ci/: installs their tools, and reports the checks that they skip.

# Tools that Debian lacks are kept outside the repository, so that all clones share them.
tools=${HOLDFAST_TOOLS:-${HOLDFAST_PACKAGE_TOOLS:-${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools}}
# Only root has the last two by default, and nginx, haproxy and ip are there.
export PATH=$tools/bin:$PATH:/usr/sbin:/sbin

# shellcheck disable=SC2034 # Other scripts read them.
readonly etcd_version=v3.7.4 kubernetes_version=1.34.3 apiserver_version=v0.37.2

# The commit of 0.1.0, the oldest release from which a cluster can roll to this one.
# shellcheck disable=SC2034 # Other scripts read it.
readonly previous_release=175ff367

# skipped REASON: reports a check that cannot run on this machine. With HOLDFAST_NO_SKIPS, the script fails.
skipped() {
    echo "${0##*/}: SKIPPED: $*" >&2
    [ -n "${HOLDFAST_NO_SKIPS+set}" ] || return 0
    echo "${0##*/}: that is a failure, because HOLDFAST_NO_SKIPS is set" >&2
    exit 1
}

has() { command -v "$1" > /dev/null; }

# is_among WORD OTHER...
is_among() {
    local other
    for other in "${@:2}"; do [ "$other" != "$1" ] || return 0; done
    return 1
}

# full_hash COMMIT: prints it, or fails with the exit code 2.
full_hash() {
    git rev-parse --quiet --verify "$1^{commit}" 2> /dev/null && return
    case $(git rev-parse --is-shallow-repository 2> /dev/null) in
        false) echo "${0##*/}: this repository has no commit $1" ;;
        true) echo "${0##*/}: this shallow clone has no commit $1; run \`git fetch --unshallow\`" ;;
        *) echo "${0##*/}: this needs the commit $1, and so a clone instead of a source archive" ;;
    esac >&2
    return 2
}

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

# debian PACKAGE...: installs the packages that are missing.
debian() {
    local package missing=()
    for package; do
        [[ $(dpkg-query -W -f '${Status}' "$package" 2> /dev/null) == *'ok installed'* ]] || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    if ! has apt-get || { [ "$(id -u)" != 0 ] && ! has sudo; }; then
        echo "${0##*/}: needs Debian or Ubuntu, and root or sudo, to install: ${missing[*]}" >&2
        exit 2
    fi
    echo "${0##*/}: installing ${missing[*]}"
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "${missing[@]}" > /dev/null
}

# once FOLDER COMMAND...: runs COMMAND to fill $tools/FOLDER, unless it has succeeded before. FOLDER contains the
# version of the tool, so that a new version is installed next to the old one.
once() {
    local folder=$tools/$1
    shift
    [ ! -e "$folder/.complete" ] || return 0
    echo "${0##*/}: installing $folder"
    rm -rf "$folder" && mkdir -p "$tools"
    "$@"
    touch "$folder/.complete"
}

# offer FOLDER PROGRAM...: puts programs of $tools/FOLDER into the PATH, without the others that came with them.
offer() {
    local program
    mkdir -p "$tools/bin"
    for program in "${@:2}"; do ln -sf "../$1/bin/$program" "$tools/bin/$program"; done
}

# conda NAME VERSION [PACKAGE...]: installs a package of conda-forge, and others with it, in $tools/NAME-VERSION.
conda() { once "$1-$2" create_conda_environment "$tools/$1-$2" "$1=$2" "${@:3}"; }

create_conda_environment() {
    if ! has micromamba; then
        echo "${0##*/}: $2 comes from conda-forge, which needs the program micromamba in the PATH. To get it, see" >&2
        echo "https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html" >&2
        exit 2
    fi
    micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge "${@:2}" > /dev/null
}

# install_zig: Zig, which is a C compiler and a linker for other systems, and the program that makes Cargo use it.
install_zig() {
    local zigbuild=0.24.0 zig=0.17.0
    local folder=cargo-zigbuild-$zigbuild-zig-$zig
    python3 -c 'import ensurepip' 2> /dev/null || debian python3-venv
    once $folder create_python_environment "$tools/$folder" cargo-zigbuild==$zigbuild ziglang==$zig
    offer $folder cargo-zigbuild
    export CARGO_ZIGBUILD_PYTHON_PATH=$tools/$folder/bin/python3
}

# install_python_tools: sets `python` to an interpreter that has the tools and libraries for Python.
# shellcheck disable=SC2034 # The caller reads the variable.
install_python_tools() {
    local packages=(hatchling==1.33.0 mypy==2.5.0 pytest==9.2.0 pyyaml==6.0.5 ruff==0.17.8 wheel==0.48.0) folder
    folder=python-$(sha256sum <<< "${packages[*]}" | cut -c 1-8)
    python3 -c 'import ensurepip' 2> /dev/null || debian python3-venv
    once "$folder" create_python_environment "$tools/$folder" "${packages[@]}"
    python=$tools/$folder/bin/python3
}

# install_package_tools: what lints, packs and checks the lab's packages and the chart. Sets `python`. The tools for
# JavaScript are the console's.
install_package_tools() {
    install_python_tools
    npm --prefix server/ctl/console ci --loglevel=error > /dev/null
    conda kubernetes-helm 4.2.0
    offer kubernetes-helm-4.2.0 helm
    install_kubernetes
}

install_kubernetes() {
    conda kubernetes-server $kubernetes_version
    offer kubernetes-server-$kubernetes_version kube-apiserver kube-controller-manager
}

create_python_environment() {
    python3 -m venv "$1"
    "$1/bin/pip" install --quiet --disable-pip-version-check "${@:2}"
}

# has_rust_target TARGET: whether rustc has the standard library for TARGET.
has_rust_target() { [ -d "$(rustc --print target-libdir --target "$1")" ]; }

# install_rust_for_macos: sets `macos_rust` to a folder with a Cargo and a rustc that can compile for macOS. The usual
# ones are taken after `rustup target add aarch64-apple-darwin`, and those of conda-forge otherwise.
# shellcheck disable=SC2034 # The caller reads the variable.
install_rust_for_macos() {
    local version=1.96.0
    if has_rust_target aarch64-apple-darwin; then
        macos_rust=$(rustc --print sysroot)/bin
    else
        conda rust $version rust-std-aarch64-apple-darwin=$version
        macos_rust=$tools/rust-$version/bin
    fi
}

# install_llvm_tools: the programs that read coverage. Its format changes with LLVM, so they have rustc's major version.
install_llvm_tools() {
    local version
    version=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    conda llvm-tools "$version"
    export PATH=$tools/llvm-tools-$version/bin:$PATH
}

# cargo_tool NAME VERSION [OPTION...]: builds a tool that neither Debian nor conda-forge has.
cargo_tool() {
    # Such a tool runs once, so a quick build is worth more than a fast program.
    once "$1-$2" env CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off \
        CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 cargo install --quiet --locked --root "$tools/$1-$2" "$1@$2" "${@:3}"
    offer "$1-$2" "$1"
}

# install_earlier_server COMMIT: sets `earlier_server` to the server of that commit.
# shellcheck disable=SC2034 # The caller reads the variable.
install_earlier_server() {
    local commit
    commit=$(full_hash "$1")
    earlier_server=$tools/holdfast-$commit/holdfast
    once "holdfast-$commit" build_earlier_server "$commit"
}

build_earlier_server() {
    local work
    work=$(realpath -m "${CARGO_TARGET_DIR:-target}/upgrade/$1")
    rm -rf "$work" && mkdir -p "$work"
    git archive "$1" | tar -x -C "$work"
    # Commits up to f9627500 need the protoc that one of their dependencies brings.
    env --chdir="$work" --unset=PROTOC CARGO_INCREMENTAL=0 CARGO_TARGET_DIR=target \
        cargo build --quiet --locked --workspace --bin holdfast
    install -D "$work/target/debug/holdfast" "$earlier_server"
    rm -rf "$work"
}

# All scripts select the same packages, because the features of dependencies, and so their builds, depend on that.
build_release() { cargo build --locked --release --workspace --bins; }

# Builds the programs with the features of `cargo test`, so that nothing is compiled again. The examples bring in the
# dependencies of tests. SOURCE_DATE_EPOCH would rebuild the libraries that are written in C.
build_as_tests() { env -u SOURCE_DATE_EPOCH cargo build --quiet --locked --bins --examples; }

# The flags with which the tests call Go (tests/src/foreign.rs), so that all builds share their cache.
go_in() { GOFLAGS="-gcflags=all=-dwarf=false -ldflags=-w -mod=mod -buildvcs=false" GOGC=400 go -C "$@"; }

# go_module FOLDER MODULE@VERSION...: creates a module that requires these.
go_module() {
    mkdir -p "$1" && echo 'module suite' > "$1/go.mod"
    go_in "$1" get "${@:2}"
}

# go_sources FOLDER MODULE: prints where Go keeps the sources of a module that the one in FOLDER requires.
go_sources() { go_in "$1" mod download -json "$2" | sed -n 's/.*"Dir": "\(.*\)".*/\1/p'; }

# install_etcd: sets `etcd` to a folder with etcd's three programs. It is also a module that requires etcd's tests.
install_etcd() {
    etcd=$tools/etcd-$etcd_version
    once etcd-$etcd_version build_etcd
}

build_etcd() {
    go_module "$etcd" go.etcd.io/etcd/{tests,server,etcdctl,etcdutl}/v3@$etcd_version
    go_in "$etcd" build -o . go.etcd.io/etcd/{server,etcdctl,etcdutl}/v3
    mv "$etcd/server" "$etcd/etcd"
}

# install_etcd_server VERSION: builds only the server of a release of etcd, as $tools/etcd-server-VERSION/etcd.
install_etcd_server() { once "etcd-server-$1" build_etcd_server "$tools/etcd-server-$1" "$1"; }

build_etcd_server() {
    go_module "$1" "go.etcd.io/etcd/server/v3@$2"
    go_in "$1" build -o etcd go.etcd.io/etcd/server/v3
}

# isolated COMMAND...: runs a command as root of its own namespaces. It has only a loopback interface, on which all
# ports are free, and leaves no process behind.
isolated() {
    unshare --map-root-user --net --pid --fork --kill-child --mount-proc \
        bash -c 'ip link set lo up && "$@"; exit' - "$@"
}
