package envtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

func TestAPIServerAcceptsTheChart(t *testing.T) {
	definitions := os.Getenv("PROMETHEUS_OPERATOR") + "/example/prometheus-operator-crd/monitoring.coreos.com_"
	environment, api := start(t, definitions+"podmonitors.yaml", definitions+"prometheusrules.yaml")
	ctx := t.Context()
	config := filepath.Join(t.TempDir(), "config")
	check(t, os.WriteFile(config, environment.KubeConfig, 0o600))
	restricted := map[string]string{"pod-security.kubernetes.io/enforce": "restricted"}
	check(t, api.Create(ctx, &core.Namespace{ObjectMeta: meta.ObjectMeta{Name: "shop", Labels: restricted}}))
	helm := func(words, expected string) {
		t.Helper()
		command := exec.Command("helm", "--kubeconfig", config, "--namespace=shop")
		for word := range strings.FieldsSeq(words) {
			command.Args = append(command.Args, os.ExpandEnv(word))
		}
		output, err := command.CombinedOutput()
		if text := string(output); !strings.Contains(text, expected) || strings.Contains(text, "Warning") {
			t.Fatalf("helm %s: %v\n%s", words, err, text)
		}
	}
	get := func(name string, object client.Object) {
		t.Helper()
		check(t, api.Get(ctx, client.ObjectKey{Namespace: "shop", Name: name}, object))
	}
	certificates := func() (all []map[string][]byte) {
		for _, use := range []string{"ca", "server", "peer", "client"} {
			var secret core.Secret
			get("db-holdfast-"+use, &secret)
			all = append(all, secret.Data)
		}
		return all
	}
	const deployed = "STATUS: deployed"

	helm("install db $CHART --set monitoring.enabled=true,monitoring.labels.release=prometheus", deployed)
	first := certificates()
	helm("upgrade db $CHART --reuse-values --set members=5", deployed)
	helm("upgrade db $CHART --reuse-values --set tls.enabled=false", "cannot be changed")

	// The API server checks a pod more strictly than its template.
	var members apps.StatefulSet
	get("db-holdfast", &members)
	pod := core.Pod{ObjectMeta: meta.ObjectMeta{Namespace: "shop", Name: "db-0"}, Spec: members.Spec.Template.Spec}
	pod.Spec.Volumes = append(pod.Spec.Volumes, core.Volume{Name: "data"})
	check(t, api.Create(ctx, &pod))

	helm("uninstall db", "uninstalled")
	get("db-holdfast-backup", &core.PersistentVolumeClaim{})
	helm("install db $CHART --set restore=snapshot.db", deployed)
	helm("upgrade db $CHART --reuse-values --set restore=", deployed)
	helm("upgrade db $CHART --reuse-values --set restore=snapshot.db", "data-db-holdfast-0 of the old one still exists")
	if !reflect.DeepEqual(certificates(), first) {
		t.Error("the certificates have changed")
	}

	helm("install plain $CHART --set tls.enabled=false,backup.enabled=false,oneMemberPerNode=false", deployed)
	secrets := "tls.secrets.server=a,tls.secrets.peer=b,tls.secrets.client=c,image.pullSecrets={d,e}"
	helm("install own $CHART --set storage.class=fast,"+secrets, deployed)
}
