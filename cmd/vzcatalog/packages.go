package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// cacheDir holds downloads. `vzcluster setup remove` deletes its parent.
const cacheDir = "/var/cache/vzcluster/catalog"

// packageCache installs Debian packages in the containers of a lab, which reaches no mirror. This machine's apt
// downloads them, with the sources and the package database of a new container. The container then installs them with
// systemd running, so their services start as they do for a user.
type packageCache struct {
	bed *testbed
	dir string
}

// newPackageCache reads the configuration of apt from the client container, in which nothing may be installed yet.
// A suite other than "" replaces that of the container.
func newPackageCache(ctx context.Context, bed *testbed, suite string) (*packageCache, error) {
	c := &packageCache{bed: bed, dir: filepath.Join(cacheDir, "apt"+suite)}
	archive, err := bed.shell(ctx, clientContainer, nil, "tar -chC / etc/apt var/lib/dpkg/status")
	if err != nil {
		return nil, err
	}
	const script = `mkdir -p "$0"; cd "$0"; rm -rf etc; tar -x
		[ -z "$1" ] || sed -i "s/[^ ]* main/$1 main/; q" etc/apt/sources.list
		mkdir -p var/lib/apt/lists/partial var/cache/apt/archives/partial empty/partial
		apt-config dump | grep -i '^Acquire::.*proxy' >apt.conf || :
		printf '%s\n' "Dir \"$0\";" 'APT::Sandbox::User "root";' 'Acquire::Languages "none";' \
			'Acquire::Check-Valid-Until "false";' 'Acquire::Retries "3";' >>apt.conf`
	setUp := exec.CommandContext(ctx, "sh", "-ec", script, c.dir, suite)
	setUp.Stdin = strings.NewReader(archive)
	if out, err := setUp.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("failed to configure apt in %s: %w: %s", c.dir, err, out)
	}
	_, err = c.aptGet(ctx, "update", "--error-on=any")
	return c, err
}

// aptGet waits for other calls, also of other processes, because apt fails if its directory is in use.
func (c *packageCache) aptGet(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "flock", append([]string{c.dir, "apt-get", "-qq"}, args...)...)
	cmd.Env = append(os.Environ(), "APT_CONFIG="+filepath.Join(c.dir, "apt.conf"))
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("apt-get %s: %w: %s", strings.Join(args, " "), err, errs.String())
	}
	return string(out), nil
}

// install installs packages and their dependencies in a new container, without the packages that they only recommend.
func (c *packageCache) install(ctx context.Context, container string, packages []string) error {
	request := append([]string{"install", "--no-install-recommends"}, packages...)
	if _, err := c.aptGet(ctx, append(request, "--download-only")...); err != nil {
		return err
	}
	// apt prints only the files that its directory lacks, each as: 'URI' FILE SIZE CHECKSUM
	list, err := c.aptGet(ctx, append(request, "--print-uris", "-o", "Dir::Cache::Archives="+c.dir+"/empty")...)
	if err != nil {
		return err
	}
	var files []string
	for line := range strings.Lines(list) {
		if fields := strings.Fields(line); len(fields) > 1 {
			files = append(files, fields[1])
		}
	}
	if len(files) == 0 {
		return nil // the template has them
	}
	if err := c.bed.send(ctx, c.dir+"/var/cache/apt/archives", files, container, "/var/tmp/debs"); err != nil {
		return err
	}
	_, err = c.bed.shell(ctx, container, nil, `export DEBIAN_FRONTEND=noninteractive
		apt-get -qq install --no-install-recommends -o Dpkg::Options::=--force-unsafe-io /var/tmp/debs/*.deb
		rm -r /var/tmp/debs`)
	return err
}
