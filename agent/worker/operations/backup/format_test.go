package backup

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func fixtureTarget(dir string) *cluster.BackupTarget {
	id, _ := os.ReadFile(dir + "/repository-id") // a new repository has none yet
	return &cluster.BackupTarget{
		Name: "nas", URL: filepath.Join(dir, "repository"), Repository: string(id),
		Secrets: cluster.BackupSecrets{Password: "password"},
	}
}

func copyDisks(from, to string) error {
	return exec.Command("cp", "-a", from+"/templates", from+"/containers", to).Run()
}

// The fixture holds one container in three forms: its disks and template on a host, a backup in a repository, and a
// backup file. The repository also has a backup of a cluster.
func TestFixtureDisksAndBackups(t *testing.T) {
	t.Parallel()
	formattest.Fixture(t, "disks", func(dir string) {
		t.Run("write", func(t *testing.T) {
			h := newHost(t)
			t.Cleanup(func() { // after the container's disks are unmounted
				must(t, errors.Join(h.images.Close(), copyDisks(h.dir, dir)))
			})
			c, target := h.containerWithProgram(100), fixtureTarget(dir)
			c.sh(`echo more >>opt/a1; rm opt/gone; mv lib/a lib/b; mkfifo fifo; echo x >srv/data/file
				chown 1000:50 srv/data/file; truncate -s 1M srv/data/file; touch -d 2300-01-01 late`)
			var err error
			target.Repository, _, err = h.Open(t.Context(), target)
			must(t, errors.Join(err, os.WriteFile(dir+"/web.vzbackup", c.export(), 0o600),
				os.WriteFile(dir+"/repository-id", []byte(target.Repository), 0o600)))
			c.backUp(target)
			_, err = h.SaveManifest(t.Context(), target, clusterManifest(formatversion.First, c.manifest.Backup))
			must(t, err)
		})
	}, func(t *testing.T, dir string) any {
		h, target := newHost(t), fixtureTarget(dir)
		exported, err := os.ReadFile(dir + "/web.vzbackup")
		must(t, err)
		m, err := ReadManifest(bytes.NewReader(exported))
		must(t, errors.Join(err, copyDisks(dir, h.dir)))
		original := h.container(101, m)
		original.mount()
		files := original.view("/")
		template, err := h.images.Info(m.Template.Digest)
		must(t, err)

		all, err := h.List(t.Context(), target)
		if must(t, err); len(all) != 2 {
			t.Fatalf("the repository has the backups %+v", all)
		}
		whole, err := h.Manifest(t.Context(), target, all[1].ID)
		must(t, err)
		must(t, whole.Check(cluster.BackupOfCluster))
		fromFile, fromRepository := newHost(t).container(102, m), h.container(103, m)
		must(t, errors.Join(fromFile.importFile(exported),
			fromRepository.restoreFrom(stored{h.Repositories, target, all[0].ID})))
		for _, c := range []*container{fromFile, fromRepository} {
			c.mount()
			compare(t, files, c.view("/"))
		}
		return []any{m, all, whole, template, files}
	})
}

func clusterManifest(version int, containers ...cluster.Backup) *cluster.Manifest {
	return &cluster.Manifest{
		Version: version, Backup: cluster.Backup{Kind: cluster.BackupOfCluster, Time: time.Now()},
		Projects: []cluster.Project{{Name: "shop"}},
		Cluster: &cluster.ClusterManifest{
			Containers: containers, Users: []cluster.User{{Name: "operator", Role: cluster.RoleOperator}},
		},
	}
}

func TestNewerBackupFileIsNotCalledDamaged(t *testing.T) {
	formattest.Each(t, "disks", func(t *testing.T, dir string) {
		exported, err := os.ReadFile(dir + "/web.vzbackup")
		must(t, err)
		newer := rewrite(t, exported, func(h *tar.Header, content []byte) []byte {
			if h.Name != manifestFile {
				return content
			}
			return fmt.Appendf(nil, `{"version": %d, "backup": 7}`, formatversion.Backup.Newest()+1)
		})
		if _, err := ReadManifest(bytes.NewReader(newer)); !errors.Is(err, formatversion.ErrNewer) {
			t.Errorf("got %v", err)
		}
	})
}

func TestNewerDataIsNeitherReadNorPruned(t *testing.T) {
	testenv.NeedLong(t)
	t.Parallel()
	h := newHost(t)
	target := h.newTarget()
	id, err := h.SaveManifest(t.Context(), target, clusterManifest(formatversion.Backup.Newest()+1))
	must(t, err)
	before := formattest.Tree(t, target.URL)
	_, unread := h.Manifest(t.Context(), target, id)
	for _, err := range []error{unread, h.Prune(t.Context(), target, []string{id})} {
		if !errors.Is(err, formatversion.ErrNewer) {
			t.Errorf("got %v", err)
		}
	}
	if !maps.Equal(before, formattest.Tree(t, target.URL)) {
		t.Error("the repository has changed")
	}
}
