// Command client-go uses Tidewater as controllers in Go do. tests/end-to-end/tests/processes/clients.rs runs it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/utils/ptr"
)

func main() {
	if os.Args[1] == "fields" {
		printFields()
		return
	}
	config := must(clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG")))
	if os.Args[1] == "job" {
		writeJob(config)
		return
	}
	follow(config)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// follow prints the caches of informers whenever they change. They have the objects with the label `team`.
func follow(config *rest.Config) {
	ofTeam := func(options *metav1.ListOptions) { options.LabelSelector = "team" }
	own := dynamicinformer.NewFilteredDynamicSharedInformerFactory(must(dynamic.NewForConfig(config)), 0, "", ofTeam)
	typed := informers.NewSharedInformerFactoryWithOptions(
		must(kubernetes.NewForConfig(config)), 0, informers.WithTweakListOptions(ofTeam))
	version := schema.GroupVersion{Group: "tidewater.dev", Version: "v1"}
	all := map[string]cache.SharedIndexInformer{
		"Workload":     own.ForResource(version.WithResource("workloads")).Informer(),
		"ResourcePool": own.ForResource(version.WithResource("resourcepools")).Informer(),
		"Job":          typed.Batch().V1().Jobs().Informer(),
		"Pod":          typed.Core().V1().Pods().Informer(),
	}
	own.Start(nil)
	typed.Start(nil)
	own.WaitForCacheSync(nil)
	typed.WaitForCacheSync(nil)
	for last := ""; ; time.Sleep(50 * time.Millisecond) {
		var objects []string
		for kind, informer := range all {
			for _, item := range informer.GetStore().List() {
				object := item.(metav1.Object)
				objects = append(objects, kind+"/"+object.GetName()+"="+object.GetLabels()["team"])
			}
		}
		slices.Sort(objects)
		if line := "[" + strings.Join(objects, " ") + "]"; line != last {
			fmt.Println(line)
			last = line
		}
	}
}

// writeJob creates and updates a Job with the typed client, which sends protobuf.
func writeJob(config *rest.Config) {
	name := &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.name"}}
	probe := corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(80)}}
	container := corev1.Container{
		Name: "main", Image: "busybox", Args: []string{"echo", ""},
		Env:            []corev1.EnvVar{{Name: "POD", ValueFrom: name}},
		Resources:      corev1.ResourceRequirements{Limits: corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("2")}},
		VolumeMounts:   []corev1.VolumeMount{{Name: "scratch", MountPath: "/scratch"}},
		ReadinessProbe: &corev1.Probe{ProbeHandler: probe},
	}
	pod := corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{container},
		AutomountServiceAccountToken: ptr.To(false),
		Volumes: []corev1.Volume{
			{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		},
	}
	sent := batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: "typed"},
		Spec:       batchv1.JobSpec{BackoffLimit: ptr.To[int32](0), Template: corev1.PodTemplateSpec{Spec: pod}},
	}
	jobs, ctx := must(kubernetes.NewForConfig(config)).BatchV1().Jobs("default"), context.Background()
	job := must(jobs.Create(ctx, &sent, metav1.CreateOptions{}))
	job.Labels = map[string]string{"team": "go"}
	job = must(jobs.Update(ctx, job, metav1.UpdateOptions{}))
	job.Spec.Selector = nil
	if !equality.Semantic.DeepEqual(job.Spec, sent.Spec) {
		log.Fatalf("sent %v, but got %v", sent.Spec, job.Spec)
	}
}
