package kube

// The fields of Kubernetes' objects that the kubelet implements.

type metadata struct {
	Name, Namespace, UID string
	DeletionTimestamp    *string
}

func (m metadata) path(resource string) string {
	return "/api/v1/namespaces/" + m.Namespace + "/" + resource
}

type podObject struct {
	Metadata metadata
	Spec     struct {
		Hostname, Subdomain           string
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup int }
		InitContainers, Containers    []container
		Volumes                       []volume
	}
}

type container struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   *struct{ FieldRef struct{ FieldPath string } }
	}
	EnvFrom []struct{ ConfigMapRef, SecretRef *struct{ Name string } }
	Ports   []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	StartupProbe, LivenessProbe, ReadinessProbe *probe
}

type probe struct {
	HTTPGet                                         struct{ Path, Port string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

type volume struct {
	Name                  string
	ConfigMap             *struct{ Name string }
	Secret                *struct{ SecretName string }
	PersistentVolumeClaim *struct{ ClaimName string }
}

type object = map[string]any
