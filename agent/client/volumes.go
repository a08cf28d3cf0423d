package client

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Volumes lists the volumes, sorted by name.
func (c *Client) Volumes(ctx context.Context) ([]api.Volume, error) {
	return call[[]api.Volume](ctx, c, api.RouteVolumes, nil)
}

// CreateVolume creates a volume.
func (c *Client) CreateVolume(ctx context.Context, v api.VolumeRequest) (api.Volume, error) {
	return call[api.Volume](ctx, c, api.RouteVolumeCreate, v)
}

// ResizeVolume sets the size in bytes of a managed volume. It takes effect at the next start of the volume's container.
func (c *Client) ResizeVolume(ctx context.Context, name string, size int64) (v api.Volume, err error) {
	err = c.Call(ctx, api.RouteVolumeResize.With(name), api.VolumeResizeRequest{Size: size}, &v)
	return v, err
}

// ResizeVolumeBy is like ResizeVolume, but adds delta bytes to the current size. delta must not be 0.
func (c *Client) ResizeVolumeBy(ctx context.Context, name string, delta int64) (api.Volume, error) {
	if delta == 0 { // the request would remove the limit
		return api.Volume{}, api.Errorf(api.CodeUsage, "", "cannot resize volume %s by 0 bytes", name)
	}
	return call[api.Volume](ctx, c, api.RouteVolumeResize.With(name), api.VolumeResizeRequest{Delta: delta})
}

// ReleaseVolume confirms that the container of a removed host can no longer write to a volume.
func (c *Client) ReleaseVolume(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteVolumeRelease.With(name), nil, nil)
}

// DeleteVolume deletes a volume that no container uses. The files in a host directory are kept.
func (c *Client) DeleteVolume(ctx context.Context, name string) error {
	return c.Call(ctx, api.RouteVolumeDelete.With(name), nil, nil)
}
