package agent

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
)

// maxBody bounds a JSON request, in bytes.
const maxBody = 1 << 20

// handler serves a request on a host of a cluster.
type handler func(m *member, w http.ResponseWriter, r *http.Request)

// answerer returns what is sent as JSON.
type answerer func(m *member, w http.ResponseWriter, r *http.Request) (any, error)

func jsonOf(f answerer) handler {
	return func(m *member, w http.ResponseWriter, r *http.Request) {
		value, err := f(m, w, r)
		respond(w, value, err)
	}
}

// routes is the API: the same on the socket and on the port. Each table below says who is answered, and by which host.
func (a *Agent) routes() http.Handler {
	mux := http.NewServeMux()
	a.routeBeforeCluster(mux)
	for route, f := range leaderRoutes() {
		mux.HandleFunc(string(route), a.onLeader(jsonOf(f)))
	}
	mux.HandleFunc(string(api.RouteOperationLog), a.onLeader((*member).handleOperationLog))
	mux.HandleFunc(string(api.RouteScript), rootOnly(a.onLeader(jsonOf((*member).handleScript))))
	for route, h := range memberRoutes() {
		mux.HandleFunc(string(route), a.joined(h))
	}
	for route, h := range peerRoutes() {
		mux.HandleFunc(string(route), a.joined(hostsOnly(h)))
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		respond(w, nil, api.Errorf(api.CodeNotFound, "is the client of the same version?", "%s %s is not known", r.Method, r.URL.Path))
	})
	return a.identify(mux)
}

// routeBeforeCluster adds what a host answers also before it belongs to a cluster.
func (a *Agent) routeBeforeCluster(mux *http.ServeMux) {
	local := func(route api.Route, f func(http.ResponseWriter, *http.Request) (any, error)) {
		mux.HandleFunc(string(route), func(w http.ResponseWriter, r *http.Request) {
			if who(r).remote {
				respond(w, nil, api.Errorf(api.CodeDenied, "use the agent's socket on that host", "%s is only answered locally", r.URL.Path))
				return
			}
			value, err := f(w, r)
			respond(w, value, err)
		})
	}
	local(api.RouteInit, a.handleInit)
	local(api.RouteJoin, a.handleJoin)
	local(api.RouteShutdown, a.handleShutdown)
	mux.HandleFunc(string(api.RouteDoctor), func(w http.ResponseWriter, r *http.Request) { respond(w, a.doctor(r.Context()), nil) })
	mux.HandleFunc(string(api.RouteStatus), a.handleStatus)
}

// leaderRoutes are answered by the leader, whichever host was asked.
func leaderRoutes() map[api.Route]answerer {
	return map[api.Route]answerer{
		api.RouteEnroll:            (*member).handleEnroll,
		api.RouteTokens:            (*member).handleTokens,
		api.RouteTokenCreate:       (*member).handleTokenCreate,
		api.RouteTokenRevoke:       (*member).handleTokenRevoke,
		api.RouteHosts:             (*member).handleHosts,
		api.RouteHostState:         (*member).handleHostState,
		api.RouteDrain:             (*member).handleDrain,
		api.RouteLeave:             (*member).handleLeave,
		api.RouteConsolidate:       (*member).handleConsolidate,
		api.RouteRebalance:         (*member).handleRebalance,
		api.RouteMaintain:          (*member).handleMaintain,
		api.RoutePlanAction:        (*member).handlePlanAction,
		api.RouteHostSet:           (*member).handleHostSet,
		api.RouteHostRemove:        (*member).handleHostRemove,
		api.RouteHostRemovePreview: (*member).handleHostRemove,
		api.RouteHostPower:         (*member).handleHostPower,
		api.RouteSettings:          (*member).handleSettings,
		api.RouteSettingsUpdate:    (*member).handleSettingsWrite,
		api.RouteOperationStop:     (*member).handleStop,
		api.RoutePlace:             (*member).handlePlace,
		api.RouteCapacity:          (*member).handleCapacity,
		api.RouteWhatIf:            (*member).handleWhatIf,
		api.RouteContainers:        (*member).handleContainers,
		api.RouteList:              (*member).handleList,
		api.RouteCreate:            (*member).handleCreate,
		api.RouteCreateMany:        (*member).handleCreateMany,
		api.RouteContainer:         (*member).handleContainer,
		api.RouteSet:               (*member).handleSet,
		api.RouteAction:            (*member).handleAction,
		api.RouteMigrate:           (*member).handleMigrate,
		api.RouteTrash:             (*member).handleTrash,
		api.RouteSnapshotCreate:    (*member).handleSnapshot,
		api.RouteSnapshotSwitch:    (*member).handleSwitch,
		api.RouteSnapshotDelete:    (*member).handleSnapshotDrop,
		api.RouteClone:             (*member).handleClone,
		api.RouteReplicate:         (*member).handleReplicate,
		api.RouteReinstall:         (*member).handleReinstall,
		api.RouteTrashRestore:      (*member).handleRestore,
		api.RouteTemplates:         (*member).handleTemplates,
		api.RouteTemplate:          (*member).handleTemplate,
		api.RouteTemplateDelete:    (*member).handleTemplateDrop,
		api.RouteOperations:        (*member).handleOperations,
		api.RouteOperation:         (*member).handleOperation,
		api.RouteVolumes:           (*member).handleVolumes,
		api.RouteVolumeCreate:      (*member).handleVolumeAdd,
		api.RouteVolumeDelete:      (*member).handleVolumeDrop,
		api.RouteVolumeResize:      (*member).handleVolumeResize,
		api.RouteVolumeRelease:     (*member).handleVolumeRelease,
		api.RouteNetworks:          (*member).handleNetworks,
		api.RouteNetworkCreate:     (*member).handleNetworkAdd,
		api.RouteNetworkDelete:     (*member).handleNetworkDrop,
		api.RouteNetworkAddPool:    (*member).handleNetworkPool,
		api.RouteOrphans:           onOrphans((*orphanService).list),
		api.RouteOrphanAdopt:       onOrphans((*orphanService).adopt),
		api.RouteOrphanRemove:      onOrphans((*orphanService).remove),
	}
}

// memberRoutes are answered by the host that was asked. Many of them ask a container's host in their turn, by one of the
// peerRoutes.
func memberRoutes() map[api.Route]handler {
	return map[api.Route]handler{
		api.RouteTemplatePut:  jsonOf((*member).handleTemplatePut),
		api.RouteExec:         (*member).handleExec,
		api.RouteLogs:         (*member).handleLogs,
		api.RouteFiles:        (*member).handleFiles,
		api.RouteFilesPut:     (*member).handleFilesPut,
		api.RouteCustomize:    (*member).handleInside,
		api.RouteProcesses:    (*member).handleProcesses,
		api.RouteProcessOwner: jsonOf((*member).handleWhich),
		api.RouteEvents:       jsonOf((*member).handleEvents),
		api.RouteTemplateGC:   jsonOf((*member).handleCollect),
		api.RouteMount:        (*member).handleMount,
		api.RouteUnmount:      (*member).handleUmount,
		api.RouteDisk:         jsonOf((*member).handleDisk),
		api.RouteStats:        jsonOf((*member).handleStats),
		api.RouteBeancounters: (*member).handleBeans,
		api.RouteUsageHistory: (*member).handleHistory,
	}
}

// peerRoutes are for the agents of the cluster alone.
func peerRoutes() map[api.Route]handler {
	return map[api.Route]handler{
		api.RoutePeerBlob:            (*member).handleBlob,
		api.RoutePeerApply:           jsonOf((*member).handleApply),
		api.RoutePeerRead:            jsonOf((*member).handleRead),
		api.RoutePeerExec:            (*member).handleOwnerExec,
		api.RoutePeerLogs:            (*member).handleOwnerLogs,
		api.RoutePeerCustomize:       jsonOf((*member).handleOwnerInside),
		api.RoutePeerProcesses:       jsonOf((*member).handleOwnerProcesses),
		api.RoutePeerFiles:           (*member).handleOwnerFiles,
		api.RoutePeerFilesPut:        (*member).handleOwnerFilesPut,
		api.RoutePeerPreflight:       jsonOf((*member).handleOwnerCheck),
		api.RoutePeerEvents:          jsonOf((*member).handleLocalEvents),
		api.RoutePeerStats:           jsonOf((*member).handleOwnerStats),
		api.RoutePeerTemplateGC:      jsonOf((*member).handleOwnerCollect),
		api.RoutePeerBeancounters:    jsonOf((*member).handleOwnerBeans),
		api.RoutePeerUsageHistory:    jsonOf((*member).handleOwnerHistory),
		api.RoutePeerReplicaChanges:  (*member).handleChanges,
		api.RoutePeerOwnership:       jsonOf(handleJudge),
		api.RoutePeerUsageTrack:      jsonOf((*member).handleTrack),
		api.RoutePeerUsageReport:     jsonOf((*member).handleUsage),
		api.RoutePeerOperationLog:    jsonOf((*member).handleLocalLog),
		api.RoutePeerProgress:        jsonOf((*member).handleProgress),
		api.RoutePeerRestorable:      jsonOf(handleRestorable),
		api.RoutePeerSourceInfo:      jsonOf((*member).handleOffer),
		api.RoutePeerCheckTarget:     jsonOf((*member).handleFit),
		api.RoutePeerSync:            jsonOf((*member).handleSync),
		api.RoutePeerKill:            jsonOf((*member).handleKill),
		api.RoutePeerPowerOff:        jsonOf((*member).handlePoweroff),
		api.RoutePeerMaintenanceHook: jsonOf((*member).handleTurn),
		api.RoutePeerBootID:          jsonOf((*member).handleBoot),
		api.RoutePeerPing:            jsonOf((*member).handlePing),
		api.RoutePeerDiskFull:        jsonOf((*member).handleFull),
		api.RoutePeerLeave:           jsonOf((*member).handleLocalLeave),
		api.RoutePeerMount:           jsonOf((*member).handleOwnerMount),
		api.RoutePeerUnmount:         jsonOf((*member).handleOwnerUmount),
		api.RoutePeerDisk:            jsonOf((*member).handleOwnerDisk),
		api.RoutePeerHostname:        jsonOf((*member).handleHostname),

		api.RoutePeerOrphans:       jsonOf(onOrphans((*orphanService).listLocal)),
		api.RoutePeerOrphanRemove:  jsonOf(onOrphans((*orphanService).removeLocal)),
		api.RoutePeerOrphanAdopted: jsonOf(onOrphans((*orphanService).awaitAdopted)),
	}
}

// joined makes a handler that needs a cluster.
func (a *Agent) joined(h handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		m := a.member.Load()
		if m == nil {
			respond(w, nil, errNoCluster())
			return
		}
		h(m, w, r)
	}
}

// readJSON reads a request's body; an absent one leaves the zero value. Unknown fields are refused.
func readJSON(r *http.Request, to any) error {
	d := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxBody))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil && !errors.Is(err, io.EOF) {
		return api.Errorf(api.CodeUsage, "is the client of the same version?", "the request cannot be read: %v", err)
	}
	return nil
}

// toWire returns a function that converts a handler's stored record to its wire type, unless there is an error.
func toWire[R, T any](convert func(*R) T) func(*R, error) (any, error) {
	return func(record *R, err error) (any, error) {
		if err != nil {
			return nil, err
		}
		return convert(record), nil
	}
}
