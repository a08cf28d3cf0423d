package cluster

import "strconv"

// Quota limits what the objects of a project may reserve together. Zero means no limit.
type Quota struct {
	Containers int64 `json:"containers"` // outside the trash
	MilliCPU   int64 `json:"milli_cpu"`  // millicores
	RAM        int64 `json:"ram"`        // bytes, including swap
	// bytes of private layers, snapshots, suspended memory, volumes and templates, including the trash
	Disk      int64 `json:"disk"`
	Addresses int64 `json:"addresses"` // IP addresses, including the trash
}

// QuotaChange changes quotas. A nil field keeps its quota, and zero removes it.
type QuotaChange struct {
	Containers *int64 `json:"containers,omitempty"`
	MilliCPU   *int64 `json:"milli_cpu,omitempty"`
	RAM        *int64 `json:"ram,omitempty"`
	Disk       *int64 `json:"disk,omitempty"`
	Addresses  *int64 `json:"addresses,omitempty"`
}

// Over returns q with the change applied.
func (c QuotaChange) Over(q Quota) Quota {
	for to, from := range map[*int64]*int64{
		&q.Containers: c.Containers, &q.MilliCPU: c.MilliCPU, &q.RAM: c.RAM, &q.Disk: c.Disk, &q.Addresses: c.Addresses,
	} {
		if from != nil {
			*to = *from
		}
	}
	return q
}

// MaxCharge is more than any quota. No single limit counts as more, so that the sum of a batch cannot overflow.
const MaxCharge = 1 << 48

func Charge(n int64) int64 { return min(n, MaxCharge) }

func (q Quota) Check() error {
	for _, d := range dimensions() {
		if n := d.of(q); n < 0 || n >= MaxCharge {
			return Refuse(ErrInvalid, "the %s quota must be from 0 (no quota) to below %s", d.name, d.format(MaxCharge))
		}
	}
	return nil
}

// Usage is what counts against the quotas of a project.
type Usage struct {
	Quota
	// containers whose CPU use is not included, because they have no limit
	NoCPULimit  int64 `json:"no_cpu_limit,omitempty"`
	NoDiskLimit int64 `json:"no_disk_limit,omitempty"` // containers and volumes whose disk use is not included
}

// Plus adds o, or subtracts it if sign is -1.
func (u Usage) Plus(o Usage, sign int64) Usage {
	return Usage{
		Quota{
			u.Containers + sign*o.Containers, u.MilliCPU + sign*o.MilliCPU, u.RAM + sign*o.RAM,
			u.Disk + sign*o.Disk, u.Addresses + sign*o.Addresses,
		},
		u.NoCPULimit + sign*o.NoCPULimit, u.NoDiskLimit + sign*o.NoDiskLimit,
	}
}

// Usage returns what a container counts, without its volumes. In the trash it keeps its files, its
// suspended memory and its addresses.
func (c *Container) Usage() (u Usage) {
	u.Disk = Charge(c.LayerSpace()) + c.memorySpace()
	if c.Limits.Disk == 0 {
		u.NoDiskLimit = 1
	}
	for _, snap := range c.Snapshots {
		u.Disk += Charge(snap.Bytes)
	}
	for _, n := range c.AllNICs() {
		u.Addresses += int64(len(n.AddressRequest())) // DHCP counts before it has a lease, which no quota may refuse
	}
	if c.InTrash() {
		return u
	}
	u.Containers = 1
	u.RAM = Charge(Charge(c.Limits.RAM) + Charge(c.Limits.Swap))
	u.MilliCPU = Charge(int64(c.Limits.MilliCPU))
	if u.MilliCPU == 0 {
		u.NoCPULimit = 1
	}
	return u
}

// dimension is one kind of quota.
type dimension struct {
	name   string
	of     func(Quota) int64
	format func(int64) string
	advice string
}

func dimensions() []dimension {
	count := func(n int64) string { return strconv.FormatInt(n, 10) }
	return []dimension{
		{"container", func(q Quota) int64 { return q.Containers }, count, "destroy a container"},
		{"CPU", func(q Quota) int64 { return q.MilliCPU }, Cores, "choose a lower CPU limit"},
		{"memory", func(q Quota) int64 { return q.RAM }, Bytes, "choose less memory or swap"},
		{
			"disk", func(q Quota) int64 { return q.Disk }, Bytes,
			"choose a smaller disk or volume, delete snapshots, volumes or templates, run 'vzcluster trash empty'",
		},
		{
			"address", func(q Quota) int64 { return q.Addresses }, count,
			"remove an address, run 'vzcluster trash empty'",
		},
	}
}

// Admit returns ErrQuota if the usage grows beyond a quota. Usage that does not grow is always admitted.
func (p *Project) Admit(before, after Usage) error {
	for _, d := range dimensions() {
		limit := d.of(p.Quota)
		was := d.of(before.Quota)
		now := d.of(after.Quota)
		if limit > 0 && now > was && now > limit {
			return Refuse(ErrQuota,
				"the %s quota of project %s is %s: %s in use, %s more requested; "+
					"%s, or ask an administrator to raise the quota",
				d.name, p.Name, d.format(limit), d.format(was), d.format(now-was), d.advice)
		}
	}
	unlimited := func(quota, limit, used, advice string) error {
		return Refuse(ErrQuota, "the %s quota of project %s is %s: %s in use, no limit requested; %s", quota, p.Name,
			limit, used, advice)
	}
	switch {
	case p.Quota.MilliCPU > 0 && after.NoCPULimit > before.NoCPULimit:
		return unlimited("CPU", Cores(p.Quota.MilliCPU), Cores(before.MilliCPU),
			"give the container a limit with --cpus")
	case p.Quota.Disk > 0 && after.NoDiskLimit > before.NoDiskLimit:
		return unlimited("disk", Bytes(p.Quota.Disk), Bytes(before.Disk),
			"give a container a limit with --disk; give a volume a limit with --size")
	}
	return nil
}
