package guest

import (
	"cmp"
	"fmt"
	"io/fs"
	"regexp"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// cloudConfig disables the work of cloud-init that the host does, or that fails in a container. User data can override
// all but the network and the hostname.
const cloudConfig = `network: {config: disabled}
preserve_hostname: true
ssh_deletekeys: false
locale: false
growpart: {mode: "off"}
resize_rootfs: false
apt: {preserve_sources_list: true}
`

// CloudInitFiles returns the configuration of cloud-init and, if the container has user data, its NoCloud seed.
//
// cloud-init runs user data once for each instance ID. A container keeps the ID that cloud-init has recorded on its
// disk, so a clone and a restored backup, which have another CTID, do not run it again.
func CloudInitFiles(root fs.FS, s runtime.Spec) []File {
	const config, seed = "etc/cloud/cloud.cfg.d/99-vzcluster.cfg", "var/lib/cloud/seed/nocloud/"
	if !exists(root, "etc/cloud/cloud.cfg") {
		return nil
	}
	if s.UserData == "" {
		return []File{{config, header + cloudConfig, 0o644}}
	}
	id, _ := read(root, "var/lib/cloud/data/instance-id")
	id = strings.TrimSpace(id)
	if !regexp.MustCompile(`^vzcluster-\d{1,20}$`).MatchString(id) {
		id = "vzcluster-" + strconv.Itoa(s.ID)
	}
	return append(cloudHostnameFiles(root, s), []File{
		{config, header + cloudConfig + "datasource_list: [ NoCloud, None ]\n", 0o644},
		{seed + "user-data", s.UserData, 0o600},
		{seed + "meta-data", "instance-id: " + id + "\nlocal-hostname: " + strconv.Quote(s.Hostname) + "\n", 0o600},
	}...)
}

// cloudHostnameFiles makes cloud-init use the current hostname. With manage_etc_hosts, it would otherwise write
// the name in the user data at each boot, also in a clone. Only the file that CLOUD_CFG names overrides user data.
func cloudHostnameFiles(root fs.FS, s runtime.Spec) []File {
	const config = "run/vzcluster-cloud-init.cfg"
	current, _ := read(root, hostnameFile)
	current = strings.TrimSpace(current)
	if current != s.Hostname && validHostname.MatchString(current) { // the owner has renamed it inside
		s.Hostname = current
		s.FQDN = ""
	}
	short, _, _ := strings.Cut(s.Hostname, ".")
	names := fmt.Sprintf("preserve_hostname: true\nhostname: %q\nfqdn: %q\n", short, cmp.Or(s.FQDN, s.Hostname))
	environment := "[Service]\nEnvironment=CLOUD_CFG=/" + config + "\n"
	return []File{
		{config, header + names, 0o644},
		{"run/systemd/system/cloud-.service.d/vzcluster.conf", header + environment, 0o644},
	}
}
