# shellcheck shell=bash
# Part of .ci/run: the groups of heavy checks, and which of them a commit needs.

groups=()
declare -A description_of=() paths_of=()

# group NAME DESCRIPTION [PATH...]: a change in one of the paths runs the group. `ci/release` runs all.
group() {
    groups+=("$1")
    description_of[$1]=$2
    paths_of[$1]=${*:3}
}

group ring-1 "the tests of the core's simulator at their full size" sim/src/{marks,pairs,seeds}.rs
group ring-2 "1,000 seeds of the whole server, optimised" sim/madsim/src
group ring-3 "the slow tests with real processes at their full size" \
    ci/{bad-disks,{bad_disks,disk_case,local_cluster,one_bad_disk,whole_volumes}.py}
group upgrades "moves from earlier releases of etcd, and back to them" net/etcd
group console "the console and the simulator's page in a browser" \
    server/ctl/console 'server/ctl/src/console*' 'sim/tools/src/explain*' \
    sim/tools/tests/external/browser.rs tests/tests/console.rs
group clients "programs in other languages, the client of Kubernetes, proxies, alerts, traces and S3" \
    docs/{monitoring,proxies,recipes} server/lab server/ctl/src/archive/{http,s3}.rs tests/bbolt \
    tests/clients/kubernetes 'net/src/spans*' tests/collector \
    tests/tests/{archives/s3,kubernetes,proxies,recipes,traces}.rs
group packages "the tarball, the .deb, the .rpm, the lab's packages and the chart" \
    chart lab server/lab ci/package ci/packages docs/install tests/envtest
group etcd-suite "a sample of etcd's own tests" 'ci/etcd-suite*' ci/suites
group coverage "the share of the core that random seeds reach" ci/coverage.txt
group planted "the seeds still find the planted bugs that need few of them" sim/mutants/results.tsv
group macos "everything compiles for macOS" ci/macos
group counts "the core's instructions and allocations" \
    core/src Cargo.{lock,toml} 'ci/counts*' tests/counts docs/counts.tsv

# The groups that `cargo test` knows (tests/report/src/groups.rs). The first two belong to the fixed part.
groups_of_tests=(etcd patches ring-1 ring-2 ring-3 upgrades console clients)

# Prints the last commit that is not part of the change, or nothing if all commits are.
base_of_change() {
    local base
    base=$(git merge-base HEAD origin/main 2> /dev/null) || base=""
    if [[ -n $base && -n $(changed_files "$base" .) ]]; then
        echo "$base"
    else
        git rev-parse --quiet --verify HEAD^ || true
    fi
}

# changed_files BASE PATH...: includes changes that are not committed. With an empty BASE, all files are new.
changed_files() {
    git diff --name-only "${1:-$(git hash-object -t tree /dev/null)}" -- "${@:2}"
    git ls-files --others --exclude-standard -- "${@:2}"
}

# needed_groups BASE: prints the groups whose paths have changed since BASE.
needed_groups() {
    local name paths
    for name in "${groups[@]}"; do
        read -ra paths <<< "${paths_of[$name]}"
        if [[ -n $(changed_files "$1" "${paths[@]}") ]]; then
            echo "$name"
        fi
    done
}
