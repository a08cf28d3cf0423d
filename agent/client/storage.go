package client

import (
	"context"
	"net/url"

	"github.com/vzcluster/vzcluster/agent/api"
)

// StoragePools lists the storage pools: local, and then the others by name.
func (c *Client) StoragePools(ctx context.Context) ([]api.StoragePool, error) {
	return call[[]api.StoragePool](ctx, c, api.RouteStoragePools, nil)
}

// CreateStoragePool creates a storage pool, or adds hosts to it.
func (c *Client) CreateStoragePool(ctx context.Context, r api.StoragePoolRequest) (api.StoragePool, error) {
	return call[api.StoragePool](ctx, c, api.RouteStoragePoolCreate, r)
}

// DeleteStoragePool removes an unused storage pool from one host, or from the cluster if host is empty. With force,
// hosts that cannot check it do not prevent that.
func (c *Client) DeleteStoragePool(ctx context.Context, name, host string, force bool) error {
	query := url.Values{}
	if host != "" {
		query.Set("host", host)
	}
	if force {
		query.Set("force", "1")
	}
	return c.Call(ctx, api.RouteStoragePoolDelete.With(name).Query(query), nil, nil)
}
