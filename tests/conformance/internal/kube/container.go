package kube

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// start starts a container as the pod's user, on a read-only root with the machine's libraries and the pod's volumes.
func (p *Pod) start(c container) (*exec.Cmd, error) {
	program, known := p.node.images[c.Image]
	if !known {
		return nil, fmt.Errorf("no image %s", c.Image)
	}
	root := filepath.Join(p.dir, "root")
	if err := os.MkdirAll(root, 0o755); err != nil {
		return nil, err
	}
	script := fmt.Sprintf(`
		mount -t tmpfs -o mode=755 root %[1]q && cd %[1]q
		attach() { mkdir -p ".$2" && mount --bind "$1" ".$2" && mount -o "remount,bind,$3" ".$2"; }
		for folder in /lib /lib64 /usr/lib /usr/bin; do [ ! -e $folder ] || attach $folder $folder ro; done
		for folder in /dev /proc; do mkdir .$folder && mount --rbind $folder .$folder; done
		mkdir -p etc usr/local/bin && echo nameserver %[2]s >etc/resolv.conf && echo 127.0.0.1 localhost >etc/hosts
		touch .%[3]s && mount --bind %[4]q .%[3]s
	`, root, gateway, c.Command[0], program)
	for _, mount := range c.VolumeMounts {
		source, err := p.volume(mount.Name)
		if err != nil {
			return nil, err
		}
		access := "rw"
		if mount.ReadOnly {
			access = "ro"
		}
		script += fmt.Sprintf("attach %q %q %s\n", source, mount.MountPath, access)
	}
	user := p.object.Spec.SecurityContext
	script += fmt.Sprintf(`mount -o remount,ro . && exec chroot --userspec=%d:%d --groups=%d . /usr/bin/env -i "$@"`,
		user.RunAsUser, user.RunAsGroup, user.FSGroup)

	words, err := p.commandLine(c)
	if err != nil {
		return nil, err
	}
	log, err := os.OpenFile(filepath.Join(p.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	// `ip netns exec` also creates a namespace for the mounts.
	cmd := exec.Command("ip", append([]string{"netns", "exec", p.link, "sh", "-ec", script, "sh"}, words...)...)
	cmd.Stdout, cmd.Stderr = log, log
	return cmd, cmd.Start()
}

// commandLine returns the variables and then the command, with references to earlier variables expanded.
func (p *Pod) commandLine(c container) ([]string, error) {
	variables := map[string][]byte{}
	expand := func(text string) string {
		var references []string
		for name, value := range variables {
			references = append(references, "$("+name+")", string(value))
		}
		return strings.NewReplacer(references...).Replace(text)
	}
	for _, source := range c.EnvFrom {
		var data map[string][]byte
		var err error
		if source.ConfigMapRef != nil {
			data, err = p.configMap(source.ConfigMapRef.Name)
		} else {
			data, err = p.node.api.Secret(p.object.Metadata.Namespace, source.SecretRef.Name)
		}
		if err != nil {
			return nil, err
		}
		maps.Copy(variables, data)
	}
	for _, variable := range c.Env {
		value := expand(variable.Value)
		if from := variable.ValueFrom; from != nil {
			if from.FieldRef.FieldPath != "metadata.name" {
				return nil, fmt.Errorf("the source of %s is not implemented", variable.Name)
			}
			value = p.Name()
		}
		variables[variable.Name] = []byte(value)
	}
	var words []string
	for name, value := range variables {
		words = append(words, name+"="+string(value))
	}
	for _, word := range append(c.Command, c.Args...) {
		words = append(words, expand(word))
	}
	return words, nil
}

// configMap returns the data of a ConfigMap in the pod's namespace.
func (p *Pod) configMap(name string) (map[string][]byte, error) {
	var config struct{ Data map[string]string }
	err := p.node.api.Call("GET", p.object.Metadata.path("configmaps/"+name), nil, &config)
	data := map[string][]byte{}
	for key, content := range config.Data {
		data[key] = []byte(content)
	}
	return data, err
}

// volume returns the folder of a volume, and renews its files. That of a claim lasts as long as the claim.
func (p *Pod) volume(name string) (string, error) {
	for _, v := range p.object.Spec.Volumes {
		if v.Name != name {
			continue
		}
		folder := filepath.Join(p.dir, "volumes", name)
		files := map[string][]byte{}
		var err error
		switch {
		case v.PersistentVolumeClaim != nil:
			var claim struct{ Metadata metadata }
			err = p.node.api.Call("GET", p.object.Metadata.path("persistentvolumeclaims/"+v.PersistentVolumeClaim.ClaimName), nil, &claim)
			folder = filepath.Join(p.node.dir, claim.Metadata.Name+"."+claim.Metadata.UID)
		case v.ConfigMap != nil:
			files, err = p.configMap(v.ConfigMap.Name)
		case v.Secret != nil:
			files, err = p.node.api.Secret(p.object.Metadata.Namespace, v.Secret.SecretName)
		}
		err = errors.Join(err, os.MkdirAll(folder, 0o700), os.Chown(folder, 0, p.object.Spec.SecurityContext.FSGroup),
			os.Chmod(folder, 0o775|os.ModeSetgid))
		for file, content := range files {
			path := filepath.Join(folder, file)
			err = errors.Join(err, os.WriteFile(path+".new", content, 0o644), os.Rename(path+".new", path))
		}
		return folder, err
	}
	return "", fmt.Errorf("no volume %s", name)
}

// renewConfigMaps brings changed ConfigMaps into the pod.
func (p *Pod) renewConfigMaps() {
	for _, v := range p.object.Spec.Volumes {
		if v.ConfigMap != nil {
			// As with the kubelet, the files of a deleted ConfigMap stay.
			_, _ = p.volume(v.Name)
		}
	}
}
