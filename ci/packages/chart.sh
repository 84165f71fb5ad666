# shellcheck shell=bash
# Part of ci/package: packs the Helm chart, and checks it as far as that is possible without containers.

pack_chart() {
    rm -rf "$work/chart" && mkdir "$work/chart"
    cp -rL chart/holdfast "$work/chart"
    cp LICENSE "$work/chart/holdfast"
    sed -Ei "s/^(version|appVersion): .*/\1: $version/" "$work/chart/holdfast/Chart.yaml"
    archive -C "$work/chart" -c holdfast | gzip -9n > "$dist/holdfast-$version.tgz"
}

# check_chart BIN: also runs the tests of a controller with envtest. BIN has the programs.
check_chart() (
    export CHART=$dist/holdfast-$version.tgz BIN=$1
    helm lint --strict --quiet "$CHART" --set monitoring.enabled=true
    # This module has the definitions of PodMonitor and PrometheusRule.
    operator=github.com/prometheus-operator/prometheus-operator@v0.92.1
    go mod download $operator
    PROMETHEUS_OPERATOR=$(go env GOMODCACHE)/$operator \
        TEST_ASSET_ETCD=$BIN/holdfast KUBEBUILDER_ASSETS=$tools/bin KUBEBUILDER_CONTROLPLANE_START_TIMEOUT=2m \
        USE_EXISTING_CLUSTER=false go_in tests/envtest test -mod=readonly -count=1 .
    # `ip netns` writes to /run.
    [ ${#namespaces[@]} = 0 ] || "${namespaces[@]}" sh -ec 'mount -t tmpfs tmpfs /run; "$@"' - \
        "$python" -B -m pytest -q -p no:cacheprovider --tb=short --durations=4 chart/tests
)
