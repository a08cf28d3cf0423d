package client

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Volumes lists the volumes by name.
func (c *Client) Volumes(ctx context.Context) ([]api.Volume, error) {
	return get[[]api.Volume](ctx, c, api.RouteVolumes, nil)
}

// AddVolume gives a folder a name.
func (c *Client) AddVolume(ctx context.Context, v api.Volume) (api.Volume, error) {
	return get[api.Volume](ctx, c, api.RouteVolumeCreate, v)
}

// ResizeVolume sets the size in bytes of a volume that moves. It applies at the next start of the volume's container.
func (c *Client) ResizeVolume(ctx context.Context, name string, size int64) (v api.Volume, err error) {
	err = c.Call(ctx, api.RouteVolumeResize.With(name), cluster.ResizeVolume{Size: size}, &v)
	return v, err
}

// ReleaseVolume says that the forgotten container that may have written to a volume has ended for sure.
func (c *Client) ReleaseVolume(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteVolumeRelease.With(name), nil, nil)
}

// DropVolume forgets a volume that no container has. Its files stay.
func (c *Client) DropVolume(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteVolumeDelete.With(name), nil, nil)
}
