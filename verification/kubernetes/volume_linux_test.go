package kubernetes

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

type volume struct {
	Name                  string
	PersistentVolumeClaim *struct{ ClaimName string }
	Projected             struct {
		DefaultMode fs.FileMode
		Sources     []source
	}
	source
}

type source struct {
	Secret, ConfigMap   *reference
	ServiceAccountToken *struct{ Path string }
}

type reference struct {
	Name, SecretName string
	Optional         bool
	DefaultMode      fs.FileMode
	Items            []struct{ Key, Path string }
}

// syncVolumes creates the volumes of a pod, and updates their files. It fails while a required object is missing.
func (p *pod) syncVolumes() error {
	for _, v := range p.Spec.Volumes {
		dir := filepath.Join(p.dir, "volumes", v.Name)
		if v.PersistentVolumeClaim != nil {
			if err := p.attachClaim(v.PersistentVolumeClaim.ClaimName, dir); err != nil {
				return err
			}
			continue
		}
		if err := p.makeGroupDir(dir); err != nil {
			return err
		}
		mode := cmp.Or(v.Projected.DefaultMode, cmp.Or(v.Secret, v.ConfigMap, &reference{}).DefaultMode)
		for _, s := range append(v.Projected.Sources, v.source) {
			files, err := p.readSource(s)
			for name, content := range files {
				err = errors.Join(err, replaceFile(filepath.Join(dir, name), content, mode|0o440))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// attachClaim links dir to the directory of a claim. A new claim with the same name is empty.
func (p *pod) attachClaim(name, dir string) error {
	var claim struct{ Metadata metadata }
	if err := p.node.call("GET", p.Metadata.path("persistentvolumeclaims", name), nil, &claim); err != nil {
		return err
	}
	if claim.Metadata.DeletionTimestamp != "" {
		return fmt.Errorf("claim %s is being deleted", name)
	}
	disk := filepath.Join(p.node.dir, claim.Metadata.UID)
	if old, _ := os.Readlink(dir); old == disk {
		return nil
	}
	os.Remove(dir)
	return errors.Join(p.makeGroupDir(disk), os.MkdirAll(filepath.Join(disk, "lost+found"), 0o700),
		os.MkdirAll(filepath.Dir(dir), 0o755), os.Symlink(disk, dir))
}

// makeGroupDir creates a directory that belongs to root and the fsGroup.
func (p *pod) makeGroupDir(dir string) error {
	return errors.Join(os.MkdirAll(dir, 0o755), os.Chown(dir, 0, p.Spec.SecurityContext.FSGroup), os.Chmod(dir, 0o775|fs.ModeSetgid))
}

func (p *pod) readSource(s source) (map[string][]byte, error) {
	var secret struct{ Data map[string][]byte }
	var err error
	ref := cmp.Or(s.Secret, s.ConfigMap)
	switch {
	case s.ServiceAccountToken != nil:
		var request struct{ Status struct{ Token string } }
		err := p.node.call("POST", p.Metadata.path("serviceaccounts", p.Spec.ServiceAccountName+"/token"), object{}, &request)
		return map[string][]byte{s.ServiceAccountToken.Path: []byte(request.Status.Token)}, err
	case s.Secret != nil:
		err = p.node.call("GET", p.Metadata.path("secrets", cmp.Or(ref.Name, ref.SecretName)), nil, &secret)
	case s.ConfigMap != nil:
		var configMap struct{ Data map[string]string }
		err = p.node.call("GET", p.Metadata.path("configmaps", ref.Name), nil, &configMap)
		secret.Data = map[string][]byte{}
		for key, text := range configMap.Data {
			secret.Data[key] = []byte(text)
		}
	default:
		return nil, nil
	}
	if errors.Is(err, errNotFound) && ref.Optional {
		return nil, nil
	}
	if err != nil || ref.Items == nil {
		return secret.Data, err
	}
	files := map[string][]byte{}
	for _, item := range ref.Items {
		files[item.Path] = secret.Data[item.Key]
	}
	return files, nil
}

func replaceFile(path string, content []byte, mode fs.FileMode) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, content) {
		return nil
	}
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path+"~", content, mode), os.Rename(path+"~", path))
}
