package envtest

import (
	"context"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

// mirror keeps a Secret with the colour of each ConfigMap.
type mirror struct{ client.Client }

func (m mirror) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	var source core.ConfigMap
	if err := m.Get(ctx, request.NamespacedName, &source); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	secret := &core.Secret{ObjectMeta: meta.ObjectMeta{Namespace: request.Namespace, Name: request.Name}}
	_, err := ctrl.CreateOrUpdate(ctx, m, secret, func() error {
		secret.Data = map[string][]byte{"colour": []byte(source.Data["colour"])}
		return ctrl.SetControllerReference(&source, secret, m.Scheme())
	})
	return ctrl.Result{}, err
}

func TestElectedControllerSeesEachChange(t *testing.T) {
	environment, api := start(t)
	ctx := t.Context()
	manager, err := ctrl.NewManager(environment.Config, ctrl.Options{
		LeaderElection:          true,
		LeaderElectionID:        "mirror",
		LeaderElectionNamespace: "default",
		Metrics:                 server.Options{BindAddress: "0"},
	})
	check(t, err)
	controller := ctrl.NewControllerManagedBy(manager).For(&core.ConfigMap{}).Owns(&core.Secret{})
	check(t, controller.Complete(mirror{manager.GetClient()}))
	stopped := make(chan error)
	go func() { stopped <- manager.Start(ctx) }()
	t.Cleanup(func() { check(t, <-stopped) })

	source := &core.ConfigMap{ObjectMeta: meta.ObjectMeta{Namespace: "default", Name: "shop"}}
	secret := &core.Secret{}
	expect := func(colour string) {
		t.Helper()
		isMirrored := func(ctx context.Context) (bool, error) {
			err := api.Get(ctx, client.ObjectKeyFromObject(source), secret)
			return err == nil && string(secret.Data["colour"]) == colour, client.IgnoreNotFound(err)
		}
		check(t, wait.PollUntilContextTimeout(ctx, 20*time.Millisecond, time.Minute, true, isMirrored))
	}
	source.Data = map[string]string{"colour": "blue"}
	check(t, api.Create(ctx, source))
	expect("blue")
	outdated := source.DeepCopy()
	source.Data["colour"] = "red"
	check(t, api.Update(ctx, source))
	expect("red")
	if err := api.Update(ctx, outdated); !errors.IsConflict(err) {
		t.Fatalf("expected a conflict, got %v", err)
	}
	check(t, api.Delete(ctx, secret))
	expect("red")
}
