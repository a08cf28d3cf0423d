package server

import (
	"net/http"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
)

func backupHandlers() rpc.Handlers {
	all := rpc.Handlers{}
	for _, info := range api.Routes() {
		if path := info.Route.Path(); strings.Contains(path, "backup") || strings.HasSuffix(path, "/export") || strings.HasSuffix(path, "/archive") {
			all[info.Route] = rpc.JSON(func(*http.Request) (any, error) {
				return nil, api.Errorf(api.CodeFailed, "", "this agent does not support backups")
			})
		}
	}
	return all
}
