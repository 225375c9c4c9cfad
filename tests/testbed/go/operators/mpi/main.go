// The MPIJob controller, without two parts of its own program: the health endpoint, which always listens on port 8080
// of all interfaces, and leader election, which ends the process if a busy machine delays it by five seconds.
package main

import (
	"context"
	"flag"
	"net/http"

	"github.com/kubeflow/mpi-operator/cmd/mpi-operator/app/options"
	"github.com/kubeflow/mpi-operator/pkg/client/clientset/versioned"
	mpischeme "github.com/kubeflow/mpi-operator/pkg/client/clientset/versioned/scheme"
	"github.com/kubeflow/mpi-operator/pkg/client/informers/externalversions"
	"github.com/kubeflow/mpi-operator/pkg/controller"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
)

func main() {
	settings := options.NewServerOption()
	settings.AddFlags(flag.CommandLine)
	health := flag.String("health-probe-bind-address", "127.0.0.1:0", "The address of /readyz.")
	flag.Parse()

	config, err := clientcmd.BuildConfigFromFlags("", settings.Kubeconfig)
	check(err)
	config.QPS = float32(settings.QPS)
	config.Burst = settings.Burst
	// Events refer to MPIJobs.
	check(mpischeme.AddToScheme(scheme.Scheme))

	ctx := context.Background()
	client := kubernetes.NewForConfigOrDie(config)
	mpiClient := versioned.NewForConfigOrDie(config)
	caches := informers.NewSharedInformerFactory(client, 0)
	mpiCaches := externalversions.NewSharedInformerFactory(mpiClient, 0)
	core := caches.Core().V1()
	// The two missing clients are only used with gang schedulers.
	jobs, err := controller.NewMPIJobController(ctx, client, mpiClient, nil, nil,
		core.ConfigMaps(), core.Secrets(), core.Services(), caches.Batch().V1().Jobs(), core.Pods(),
		caches.Scheduling().V1().PriorityClasses(), mpiCaches.Kubeflow().V2beta1().MPIJobs(), settings)
	check(err)
	caches.Start(ctx.Done())
	mpiCaches.Start(ctx.Done())

	ready := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	go func() { check(http.ListenAndServe(*health, ready)) }()
	check(jobs.Run(settings.Threadiness, ctx.Done()))
}

func check(err error) {
	if err != nil {
		klog.Fatal(err)
	}
}
