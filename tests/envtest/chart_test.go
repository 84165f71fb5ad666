package envtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

const deployed = "STATUS: deployed"

// withHelm creates the namespace shop, and returns a function that runs Helm there and checks its output.
func withHelm(t *testing.T, environment *envtest.Environment, api client.Client) func(words, expected string) {
	config := filepath.Join(t.TempDir(), "config")
	check(t, os.WriteFile(config, environment.KubeConfig, 0o600))
	restricted := map[string]string{"pod-security.kubernetes.io/enforce": "restricted"}
	check(t, api.Create(t.Context(), &core.Namespace{ObjectMeta: meta.ObjectMeta{Name: "shop", Labels: restricted}}))
	return func(words, expected string) {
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
}

func TestAPIServerAcceptsTheChart(t *testing.T) {
	definitions := os.Getenv("PROMETHEUS_OPERATOR") + "/example/prometheus-operator-crd/monitoring.coreos.com_"
	environment, api := start(t, definitions+"podmonitors.yaml", definitions+"prometheusrules.yaml")
	ctx := t.Context()
	helm := withHelm(t, environment, api)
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
	var job batch.Job
	get("db-holdfast-restore", &job)
	job.Status.Active = 1
	check(t, api.Status().Update(ctx, &job))
	helm("upgrade db $CHART --reuse-values --set restore=", "has not succeeded")
	job.Status = batch.JobStatus{Succeeded: 1}
	check(t, api.Status().Update(ctx, &job))
	helm("upgrade db $CHART --reuse-values --set restore=", deployed)
	helm("upgrade db $CHART --reuse-values --set restore=snapshot.db", "data-db-holdfast-0 of the old one still exists")
	if !reflect.DeepEqual(certificates(), first) {
		t.Error("the certificates have changed")
	}

	helm("install plain $CHART --set tls.enabled=false,backup.enabled=false,oneMemberPerNode=false", deployed)
	secrets := "tls.secrets.server=a,tls.secrets.peer=b,tls.secrets.client=c,image.pullSecrets={d,e}"
	helm("install own $CHART --set storage.class=fast,"+secrets, deployed)
}

func TestUpgradeThatWouldStopTheMajorityIsRefused(t *testing.T) {
	environment, api := start(t)
	ctx := t.Context()
	helm := withHelm(t, environment, api)
	const restart, scaling, fewer = "a restart would stop", "during this scaling", "fewer members would have no"
	// A letter for each pod: r is ready, d is down, o is ready but has an old revision, and - does not exist.
	for number, each := range []struct {
		pods  string
		steps []string
	}{
		{"rrr", []string{"image.tag=next", deployed}},
		{"r-r", []string{"image.tag=next", restart, "backup.keep=5", deployed, "members=5", deployed}},
		{"drr", []string{"image.tag=next", restart, "OnDelete", "", "image.tag=next", deployed}},
		// An upgrade can repair the pod at which an earlier one has stopped, and a cluster that is down.
		{"ood", []string{"image.tag=next", deployed}},
		{"ddd", []string{"image.tag=next", deployed}},
		{"drrrr", []string{"members=3", fewer, "image.tag=next", deployed}},
		{"ddrrr", []string{"image.tag=next", restart}},
		{"rrrrd", []string{"members=3,image.tag=next", scaling, "members=3", deployed}},
		{"ooorr", []string{"members=3", scaling}},
	} {
		release := fmt.Sprintf("holdfast%d", number)
		helm(fmt.Sprintf("install %s $CHART --set tls.enabled=false,members=%d", release, len(each.pods)), deployed)
		var members apps.StatefulSet
		check(t, api.Get(ctx, client.ObjectKey{Namespace: "shop", Name: release}, &members))
		members.Status.UpdateRevision = "r"
		check(t, api.Status().Update(ctx, &members))
		for ordinal, letter := range each.pods {
			if letter != '-' {
				createPod(t, api, &members, ordinal, letter)
			}
		}
		for step := range slices.Chunk(each.steps, 2) {
			if step[0] == "OnDelete" {
				patch := `{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}`
				check(t, api.Patch(ctx, &members, client.RawPatch(types.StrategicMergePatchType, []byte(patch))))
				continue
			}
			helm(fmt.Sprintf("upgrade %s $CHART --reuse-values --set %s", release, step[0]), step[1])
		}
	}
}

// createPod does the work of the StatefulSet controller and the kubelet.
func createPod(t *testing.T, api client.Client, members *apps.StatefulSet, ordinal int, letter rune) {
	pod := core.Pod{Spec: *members.Spec.Template.Spec.DeepCopy()}
	pod.Namespace, pod.Name = members.Namespace, fmt.Sprintf("%s-%d", members.Name, ordinal)
	pod.Labels = map[string]string{apps.StatefulSetRevisionLabel: string(letter)}
	pod.Spec.Volumes = append(pod.Spec.Volumes, core.Volume{Name: "data"})
	check(t, api.Create(t.Context(), &pod))
	pod.Status.Conditions = []core.PodCondition{{Type: core.PodReady, Status: core.ConditionTrue}}
	if letter == 'd' {
		pod.Status.Conditions[0].Status = core.ConditionFalse
	}
	check(t, api.Status().Update(t.Context(), &pod))
}
