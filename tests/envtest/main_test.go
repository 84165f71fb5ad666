// Package envtest tests a controller and the chart against a real API server, with Holdfast as its etcd.
// ci/packages/chart.sh runs it.
package envtest

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/go-logr/logr"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, definitions ...string) (*envtest.Environment, client.Client) {
	log.SetLogger(logr.Discard())
	environment := &envtest.Environment{CRDDirectoryPaths: definitions, ErrorIfCRDPathMissing: true}
	config, err := environment.Start()
	check(t, err)
	t.Cleanup(func() { check(t, environment.Stop()) })
	version, err := exec.Command(environment.ControlPlane.Etcd.Path, "--version").Output()
	check(t, err)
	if !strings.Contains(string(version), "Holdfast") {
		t.Fatalf("the store is another program: %s", version)
	}
	api, err := client.New(config, client.Options{})
	check(t, err)
	return environment, api
}
