// Command flux-apply does to an API server what one reconciliation of a Flux Kustomization does, with Flux's own library:
// it applies the manifests on standard input, prunes what the inventory file has beyond them, and waits for their health.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/fluxcd/cli-utils/pkg/kstatus/polling"
	"github.com/fluxcd/pkg/ssa"
	"github.com/fluxcd/pkg/ssa/normalize"
	"github.com/fluxcd/pkg/ssa/utils"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

func main() {
	inventory := flag.String("inventory", "inventory.yaml", "the file that remembers what was applied")
	timeout := flag.Duration("timeout", time.Minute, "how long to wait")
	flag.Parse()
	if err := reconcile(context.Background(), *inventory, *timeout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func reconcile(ctx context.Context, inventory string, timeout time.Duration) error {
	manager, err := connect()
	if err != nil {
		return err
	}
	objects, err := utils.ReadObjects(os.Stdin)
	if err != nil {
		return err
	}
	if err := normalize.UnstructuredList(objects); err != nil {
		return err
	}
	manager.SetOwnerLabels(objects, "fleet", "flux-system")

	options := ssa.DefaultApplyOptions()
	options.WaitInterval = 200 * time.Millisecond
	// Flux takes over the fields that were written with kubectl, which is how it undoes edits.
	options.Cleanup = ssa.ApplyCleanupOptions{
		Annotations: []string{"kubectl.kubernetes.io/last-applied-configuration"},
		FieldManagers: []ssa.FieldManager{
			{Name: "kubectl", OperationType: metav1.ManagedFieldsOperationApply},
			{Name: "kubectl", OperationType: metav1.ManagedFieldsOperationUpdate},
		},
	}
	applied, err := manager.ApplyAllStaged(ctx, objects, options)
	if err != nil {
		return err
	}
	fmt.Println(applied)

	waiting := ssa.WaitOptions{Interval: options.WaitInterval, Timeout: timeout, FailFast: true}
	stale, err := replaceInventory(inventory, objects)
	if err != nil {
		return err
	}
	if len(stale) > 0 {
		deleted, err := manager.DeleteAll(ctx, stale, ssa.DefaultDeleteOptions())
		if err != nil {
			return err
		}
		fmt.Println(deleted)
		if err := manager.WaitForTermination(stale, waiting); err != nil {
			return err
		}
	}
	if len(objects) == 0 {
		return nil
	}
	return manager.WaitForSet(applied.ToObjMetadataSet(), waiting)
}

func connect() (*ssa.ResourceManager, error) {
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		return nil, err
	}
	config.QPS = -1
	api, err := client.New(config, client.Options{})
	if err != nil {
		return nil, err
	}
	poller := polling.NewStatusPoller(api, api.RESTMapper(), polling.Options{})
	owner := ssa.Owner{Field: "kustomize-controller", Group: "kustomize.toolkit.fluxcd.io"}
	return ssa.NewResourceManager(api, poller, owner), nil
}

// replaceInventory records the objects, and returns those that only the earlier record has.
func replaceInventory(file string, objects []*unstructured.Unstructured) ([]*unstructured.Unstructured, error) {
	before, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	earlier, err := utils.ReadObjects(strings.NewReader(string(before)))
	if err != nil {
		return nil, err
	}
	kept := map[string]bool{}
	for _, object := range objects {
		kept[utils.FmtUnstructured(object)] = true
	}
	var stale []*unstructured.Unstructured
	for _, object := range earlier {
		if !kept[utils.FmtUnstructured(object)] {
			stale = append(stale, object)
		}
	}
	now, err := utils.ObjectsToYAML(objects)
	if err != nil {
		return nil, err
	}
	return stale, os.WriteFile(file, []byte(now), 0o600)
}
