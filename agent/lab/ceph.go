package lab

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// The Ceph cluster of a lab runs on the machine Outside, with cephx.
const (
	CephPool   = "ceph"          // the name of the storage pool
	cephSource = "vzcluster@rbd" // the user and the pool that server.sh creates
	cephDir    = "ceph"          // below the directory of a machine

	cephPackages = "ceph-mon ceph-mgr ceph-osd ceph-common qemu-system-common qemu-block-extra"
)

var (
	//go:embed ceph/server.sh
	cephServer string
	//go:embed ceph/rbd.sh
	rbdStandIn string
)

// startCeph starts the servers, and gives each host the files and the programs of a client.
func (l *Lab) startCeph(ctx context.Context) error {
	for _, program := range []string{"ceph-mon", "ceph-mgr", "ceph-osd", "rbd", "qemu-storage-daemon"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%s is missing; run 'apt-get install %s'", program, cephPackages)
		}
	}
	inside := filepath.Join(homeDir, cephDir)
	log, err := os.Create(filepath.Join(l.dir, Outside, "ceph.log")) // the servers would keep a pipe open
	if err != nil {
		return err
	}
	defer log.Close()
	size := strconv.FormatInt(l.state.Disk, 10)
	command := []string{"sh", "-c", cephServer, "server.sh", inside, outsideAddress, size}
	if code, err := l.Exec(ctx, Outside, command, nil, log, log); err != nil || code != 0 {
		said, _ := os.ReadFile(log.Name())
		return errors.Join(fmt.Errorf("failed to start Ceph: %s", bytes.TrimSpace(said)), err)
	}

	client := os.DirFS(filepath.Join(l.dir, Outside, cephDir, "client"))
	settings := fmt.Sprintf("#!/bin/bash\nexport CEPH_CONF=%s/ceph.conf CEPH_KEYRING=%[1]s/keyring\n", inside)
	programs := map[string]string{"rbd": settings + rbdStandIn, "ceph": settings + `exec /usr/bin/ceph "$@"` + "\n"}
	for _, host := range l.Hosts() {
		home := filepath.Join(l.dir, host)
		err := os.CopyFS(filepath.Join(home, cephDir), client)
		err = errors.Join(err, os.Mkdir(filepath.Join(home, ownBin), 0o755))
		for name, script := range programs {
			err = errors.Join(err, os.WriteFile(filepath.Join(home, ownBin, name), []byte(script), 0o755))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
