package api

import (
	"context"

	"github.com/vzcluster/vzcluster/cluster"
)

// Volumes lists the volumes by name.
func (c *Client) Volumes(ctx context.Context) ([]cluster.Volume, error) {
	return get[[]cluster.Volume](ctx, c, RouteVolumes, nil)
}

// AddVolume gives a folder a name.
func (c *Client) AddVolume(ctx context.Context, v cluster.Volume) (cluster.Volume, error) {
	return get[cluster.Volume](ctx, c, RouteVolumeAdd, v)
}

// ResizeVolume sets the size in bytes of a volume that moves. It applies at the next start of the volume's container.
func (c *Client) ResizeVolume(ctx context.Context, name string, size int64) (v cluster.Volume, err error) {
	err = c.Call(ctx, RouteVolumeResize, cluster.ResizeVolume{Size: size}, &v, name)
	return v, err
}

// ReleaseVolume says that the forgotten container that may have written to a volume has ended for sure.
func (c *Client) ReleaseVolume(ctx context.Context, name string) error {
	return c.Call(ctx, RouteVolumeFree, nil, nil, name)
}

// DropVolume forgets a volume that no container has. Its files stay.
func (c *Client) DropVolume(ctx context.Context, name string) error {
	return c.Call(ctx, RouteVolumeDrop, nil, nil, name)
}
