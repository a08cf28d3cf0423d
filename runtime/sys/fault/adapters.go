package fault

import (
	"context"
	"io"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
)

// The wrappers below pass a failpoint after each call that changes the host. Calls that run an external program also
// pass one before, so that tests can kill the program.

// Roots adds the roots.* failpoints of mounts.
func (in *Injector) Roots(r runtime.Roots) runtime.Roots { return roots{r, in} }

// Layers adds the roots.* failpoints of layers.
func (in *Injector) Layers(l runtime.Layers) runtime.Layers { return layers{l, in} }

// Network adds the network.* failpoints.
func (in *Injector) Network(n runtime.Network) runtime.Network { return network{n, in} }

// Cgroups adds the cgroup.* failpoints.
func (in *Injector) Cgroups(c runtime.Cgroups) runtime.Cgroups { return cgroups{c, in} }

// OCI adds the runc.* failpoints.
func (in *Injector) OCI(o runtime.OCI) runtime.OCI { return oci{o, in, &mark{host: in.Host}} }

// done passes a failpoint if a call succeeded.
func (in *Injector) done(point string, err error) error {
	if err != nil {
		return err
	}
	return in.At(point)
}

// Reader passes a failpoint before every read.
func (in *Injector) Reader(point string, r io.Reader) io.Reader { return reader{r, point, in} }

type reader struct {
	io.Reader
	point string
	in    *Injector
}

func (r reader) Read(b []byte) (int, error) {
	if err := r.in.At(r.point); err != nil {
		return 0, err
	}
	return r.Reader.Read(b)
}

type roots struct {
	runtime.Roots
	in *Injector
}

func (r roots) Mount(ctx context.Context, s runtime.Spec, template string) (string, error) {
	path, err := r.Roots.Mount(ctx, s, template)
	return path, r.in.done("roots.mount", err)
}

func (r roots) Unmount(id int) error { return r.in.done("roots.unmount", r.Roots.Unmount(id)) }
func (r roots) Remove(id int) error  { return r.in.done("roots.remove", r.Roots.Remove(id)) }

type layers struct {
	runtime.Layers
	in *Injector
}

func (l layers) CopyLayer(
	s runtime.Spec, to runtime.VolumeCopy, withMemory bool, volumes ...runtime.VolumeCopy,
) (runtime.LayerCopy, error) {
	c, err := l.Layers.CopyLayer(s, to, withMemory, volumes...)
	if err != nil {
		return nil, err
	}
	return layerCopy{c, l.in}, nil
}

func (l layers) NextLayer(
	ctx context.Context, s runtime.Spec, from string, volumes ...runtime.VolumeCopy,
) (string, error) {
	upper, err := l.Layers.NextLayer(ctx, s, from, volumes...)
	return upper, l.in.done("roots.next", err)
}

func (l layers) ReadDisks(s runtime.Spec, volumes []string, withMemory bool) ([]runtime.DiskReader, error) {
	if err := l.in.At("roots.read"); err != nil {
		return nil, err
	}
	return l.Layers.ReadDisks(s, volumes, withMemory)
}

func (l layers) ExchangeLayer(s runtime.Spec) error {
	return l.in.done("roots.exchange", l.Layers.ExchangeLayer(s))
}

func (l layers) ExchangeVolumes(s runtime.Spec) error {
	return l.in.done("roots.volumes", l.Layers.ExchangeVolumes(s))
}

type layerCopy struct {
	runtime.LayerCopy
	in *Injector
}

func (c layerCopy) Pass(ctx context.Context, last bool) error {
	return c.in.done("roots.save", c.LayerCopy.Pass(ctx, last))
}

type network struct {
	runtime.Network
	in *Injector
}

func (n network) Prepare(id int, nics []runtime.NIC) error {
	return n.in.done("network.prepare", n.Network.Prepare(id, nics))
}

func (n network) Plug(id, pid int, nics []runtime.NIC, hold bool) error {
	return n.in.done("network.plug", n.Network.Plug(id, pid, nics, hold))
}

func (n network) Open(id int, nics []runtime.NIC) error {
	return n.in.done("network.open", n.Network.Open(id, nics))
}

func (n network) Close(id int) error  { return n.in.done("network.close", n.Network.Close(id)) }
func (n network) Unplug(id int) error { return n.in.done("network.unplug", n.Network.Unplug(id)) }

type cgroups struct {
	runtime.Cgroups
	in *Injector
}

func (c cgroups) Create(id int, l runtime.Limits, uid uint32) error {
	return c.in.done("cgroup.create", c.Cgroups.Create(id, l, uid))
}

func (c cgroups) Update(id int, l runtime.Limits) error {
	return c.in.done("cgroup.update", c.Cgroups.Update(id, l))
}

func (c cgroups) Delegate(id int, uid uint32) error {
	return c.in.done("cgroup.delegate", c.Cgroups.Delegate(id, uid))
}

func (c cgroups) Hold(id int) error { return c.in.done("cgroup.hold", c.Cgroups.Hold(id)) }

func (c cgroups) Freeze(ctx context.Context, id int) error {
	return c.in.done("cgroup.freeze", c.Cgroups.Freeze(ctx, id))
}

func (c cgroups) Thaw(ctx context.Context, id int) error {
	return c.in.done("cgroup.thaw", c.Cgroups.Thaw(ctx, id))
}

func (c cgroups) KillAll(ctx context.Context, id int) error {
	return c.in.done("cgroup.kill", c.Cgroups.KillAll(ctx, id))
}

func (c cgroups) Remove(id int) error { return c.in.done("cgroup.remove", c.Cgroups.Remove(id)) }

type oci struct {
	runtime.OCI
	in   *Injector
	mark *mark
}

func (o oci) Create(ctx context.Context, s runtime.Spec, root, cgroup string) (int, error) {
	if err := o.in.At("runc.creating"); err != nil {
		return 0, err
	}
	if err := o.mark.put(root, s); err != nil { // Create copies it to the container's /run
		return 0, err
	}
	pid, err := o.OCI.Create(ctx, s, root, cgroup)
	return pid, o.in.done("runc.create", err)
}

func (o oci) Start(ctx context.Context, id int) error {
	if err := o.in.At("runc.starting"); err != nil {
		return err
	}
	return o.in.done("runc.start", o.OCI.Start(ctx, id))
}

func (o oci) Spawn(ctx context.Context, id int, e runtime.ExecOptions, stdin *os.File) (int, error) {
	if err := o.in.At("runc.spawning"); err != nil {
		return 0, err
	}
	pid, err := o.OCI.Spawn(ctx, id, e, stdin)
	return pid, o.in.done("runc.spawn", err)
}

func (o oci) Forget(id int) error { return o.in.done("runc.forget", o.OCI.Forget(id)) }

func (o oci) Prepare(s runtime.Spec, root, cgroup string) error {
	o.mark.expect(s)
	return o.in.done("runc.prepare", o.OCI.Prepare(s, root, cgroup))
}

func (o oci) Adopt(id, pid int) error {
	if err := o.mark.restored(id, pid); err != nil {
		return err
	}
	return o.in.done("runc.adopt", o.OCI.Adopt(id, pid))
}
