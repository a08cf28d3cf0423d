package api

import "github.com/vzcluster/vzcluster/cluster"

// SetRequest changes a container; omitted fields stay as they are. All or nothing.
type SetRequest struct {
	someRules *RuleFields // of a decoded request: the rules that it names

	RAM       *int64                 `json:"ram,omitempty"`
	Swap      *int64                 `json:"swap,omitempty"`
	SoftRAM   *int64                 `json:"ram_soft,omitempty"`
	MilliCPU  *int64                 `json:"-"`
	CPUUnits  *int64                 `json:"cpuunits,omitempty"`
	CPUCount  *int64                 `json:"cpu_count,omitempty"`
	CPUMask   *string                `json:"cpu_mask,omitempty"` // empty: none
	NUMANodes *string                `json:"numa,omitempty"`
	PIDs      *int64                 `json:"pids,omitempty"`
	IOWeight  *int64                 `json:"io_weight,omitempty"`
	ReadRate  *int64                 `json:"read_rate,omitempty"`
	WriteRate *int64                 `json:"write_rate,omitempty"`
	ReadIOPS  *int64                 `json:"read_iops,omitempty"`
	WriteIOPS *int64                 `json:"write_iops,omitempty"`
	NetIn     *cluster.BitRate       `json:"net_in,omitempty"`
	NetOut    *cluster.BitRate       `json:"net_out,omitempty"`
	Disk      *int64                 `json:"disk,omitempty"`
	Files     *int64                 `json:"inodes,omitempty"`
	Hostname  *string                `json:"hostname,omitempty"`
	Name      *string                `json:"name,omitempty"`
	OnBoot    *cluster.OnBoot        `json:"onboot,omitempty"`
	Restart   *cluster.RestartPolicy `json:"restart,omitempty"`
	BootOrder *int                   `json:"bootorder,omitempty"`
	Disabled  *bool                  `json:"disabled,omitempty"`    // a disabled container cannot be started
	Text      *string                `json:"description,omitempty"` // the description
	Labels    map[string]string      `json:"labels,omitempty"`      // set; an empty value removes the label
	Rules     *cluster.Rules         `json:"-"`                     // replaces all of them
	IP        *string                `json:"ip,omitempty"`          // as for CreateRequest: all addresses of the first NIC
	IPAdd     []string               `json:"ip_add,omitempty"`
	IPDel     []string               `json:"ip_del,omitempty"`
	Firewall  *cluster.Firewall      `json:"firewall,omitempty"` // replaces all of it

	HA       *bool  `json:"ha,omitempty"` // switches high availability on or off
	RPOMS    *int64 `json:"-"`            // only if it is on afterwards
	MaxLagMS *int64 `json:"-"`            // likewise; 0: the default

	Delta SizeDeltas `json:"delta,omitzero"` // changes sizes by an amount instead of setting them

	SoftDisk      *int64 `json:"disk_soft,omitempty"`
	SoftFiles     *int64 `json:"inodes_soft,omitempty"`
	SoftOpenFiles *int64 `json:"open_files_soft,omitempty"`
	SoftSockets   *int64 `json:"sockets_soft,omitempty"`

	NameServers   []string `json:"nameserver,omitempty"`   // replaces the list; only cluster.DefaultDNS: use the cluster's
	SearchDomains []string `json:"searchdomain,omitempty"` // like NameServers

	NICAdd    []cluster.NIC           `json:"nic,omitempty"`     // name, network, and addresses in the syntax of IP
	NICDel    []string                `json:"nic_del,omitempty"` // names
	Publish   []cluster.PublishedPort `json:"publish,omitempty"`
	Unpublish []cluster.PublishedPort `json:"unpublish,omitempty"`

	MountAdd []cluster.Mount `json:"-"`                // takes effect at the next start
	MountDel []string        `json:"unbind,omitempty"` // paths in the container

	cluster.ApplicationChange // takes effect at the next start

	Features map[string]bool `json:"-"` // true enables a feature, false disables it; all but dhcp-server apply at the next start
}

// LimitsOver returns old with the request's changes applied.
func (r SetRequest) LimitsOver(old cluster.Limits) cluster.Limits {
	l := old
	over(&l.RAM, r.RAM)
	over(&l.Swap, r.Swap)
	over(&l.SoftRAM, r.SoftRAM)
	over(&l.MilliCPU, r.MilliCPU)
	over(&l.CPUUnits, r.CPUUnits)
	over(&l.CPUCount, r.CPUCount)
	over(&l.CPUMask, r.CPUMask)
	over(&l.NUMANodes, r.NUMANodes)
	over(&l.PIDs, r.PIDs)
	over(&l.IOWeight, r.IOWeight)
	over(&l.ReadRate, r.ReadRate)
	over(&l.WriteRate, r.WriteRate)
	over(&l.ReadIOPS, r.ReadIOPS)
	over(&l.WriteIOPS, r.WriteIOPS)
	over(&l.NetIn, r.NetIn)
	over(&l.NetOut, r.NetOut)
	over(&l.Disk, r.Disk)
	over(&l.Files, r.Files)
	over(&l.SoftDisk, r.SoftDisk)
	over(&l.SoftFiles, r.SoftFiles)
	over(&l.SoftOpenFiles, r.SoftOpenFiles)
	over(&l.SoftSockets, r.SoftSockets)
	return l
}

func over[T any](old *T, new *T) {
	if new != nil {
		*old = *new
	}
}
