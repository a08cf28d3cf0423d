package agent

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Routes between agents that users have no client for.
const (
	routeSync     = "POST /v1/local/containers/{id}/sync"     // syncRequest -> {}: returns when the owner has acted
	routeKill     = "POST /v1/local/containers/{id}/kill"     // -> {}: end a container's processes at once
	routePoweroff = "POST /v1/local/poweroff"                 // -> {}: switch the host off
	routeTurn     = "POST /v1/local/turn"                     // turnHook -> {}: run the hook of a maintenance
	routeBoot     = "GET /v1/local/boot"                      // -> the boot id
	routePing     = "GET /v1/local/ping"                      // -> sign
	routeFull     = "GET /v1/local/full"                      // -> [name of the host] if its disk is full
	routeTrack    = "GET /v1/local/containers/{id}/track"     // -> load.Track of a container that is here or has just left
	routeUsage    = "POST /v1/local/usage"                    // usageReport -> {}: a hint for who leads
	routeLeave    = "POST /v1/local/leave"                    // -> {}: the host is about to be forgotten
	routeChanges  = "POST /v1/local/replicas/{id}/changes"    // ?size= checksums -> passes over the layer of the replica's original
	routeHostname = "POST /v1/local/containers/{id}/hostname" // hostnameRequest -> {}: of a running one, at once

	// Also for a host that the cluster has forgotten: GET -> membership; POST -> {}: its containers have ended.
	routeMembership = "/v1/membership"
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
		mux.HandleFunc(route, a.onLeader(jsonOf(f)))
	}
	mux.HandleFunc(api.RouteOperationLog, a.onLeader((*member).handleOperationLog))
	mux.HandleFunc(api.RouteScript, rootOnly(a.onLeader(jsonOf((*member).handleScript))))
	for route, h := range memberRoutes() {
		mux.HandleFunc(route, a.joined(h))
	}
	for route, h := range peerRoutes() {
		mux.HandleFunc(route, a.joined(hostsOnly(h)))
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		respond(w, nil, api.Errorf(api.CodeNotFound, "is the client of the same version?", "%s %s is not known", r.Method, r.URL.Path))
	})
	return a.identify(mux)
}

// routeBeforeCluster adds what a host answers also before it belongs to a cluster.
func (a *Agent) routeBeforeCluster(mux *http.ServeMux) {
	local := func(route string, f func(http.ResponseWriter, *http.Request) (any, error)) {
		mux.HandleFunc(route, func(w http.ResponseWriter, r *http.Request) {
			if who(r).remote {
				respond(w, nil, api.Errorf(api.CodeDenied, "use the agent's socket on that host", "%s is only answered locally", r.URL.Path))
				return
			}
			value, err := f(w, r)
			respond(w, value, err)
		})
	}
	local(api.RouteInit, a.handleInit)
	local(api.RouteJoinCluster, a.handleJoin)
	local(api.RouteShutdown, a.handleShutdown)
	mux.HandleFunc(api.RouteDoctor, func(w http.ResponseWriter, r *http.Request) { respond(w, a.doctor(r.Context()), nil) })
	mux.HandleFunc(api.RouteStatus, a.handleStatus)
}

// leaderRoutes are answered by the leader, whichever host was asked.
func leaderRoutes() map[string]answerer {
	return map[string]answerer{
		api.RouteEnroll:        (*member).handleEnroll,
		api.RouteTokens:        (*member).handleTokens,
		api.RouteTokenCreate:   (*member).handleTokenCreate,
		api.RouteTokenRevoke:   (*member).handleTokenRevoke,
		api.RouteHosts:         (*member).handleHosts,
		api.RouteHostState:     (*member).handleHostState,
		api.RouteDrain:         (*member).handleDrain,
		api.RouteLeave:         (*member).handleLeave,
		api.RouteConsolidate:   (*member).handleConsolidate,
		api.RouteRebalance:     (*member).handleRebalance,
		api.RouteMaintain:      (*member).handleMaintain,
		api.RoutePlanAction:    (*member).handlePlanAction,
		api.RouteHostSet:       (*member).handleHostSet,
		api.RouteHostRemove:    (*member).handleHostRemove,
		api.RouteHostLoss:      (*member).handleHostRemove,
		api.RouteHostPower:     (*member).handleHostPower,
		api.RouteSettings:      (*member).handleSettings,
		api.RouteSettingsWrite: (*member).handleSettingsWrite,
		api.RouteStop:          (*member).handleStop,
		api.RoutePlace:         (*member).handlePlace,
		api.RouteCapacity:      (*member).handleCapacity,
		api.RouteWhatIf:        (*member).handleWhatIf,
		api.RouteContainers:    (*member).handleContainers,
		api.RouteList:          (*member).handleList,
		api.RouteCreate:        (*member).handleCreate,
		api.RouteCreateMany:    (*member).handleCreateMany,
		api.RouteContainer:     (*member).handleContainer,
		api.RouteSet:           (*member).handleSet,
		api.RouteAction:        (*member).handleAction,
		api.RouteMigrate:       (*member).handleMigrate,
		api.RouteTrash:         (*member).handleTrash,
		api.RouteSnapshot:      (*member).handleSnapshot,
		api.RouteSwitch:        (*member).handleSwitch,
		api.RouteSnapshotDrop:  (*member).handleSnapshotDrop,
		api.RouteClone:         (*member).handleClone,
		api.RouteReplicate:     (*member).handleReplicate,
		api.RouteReinstall:     (*member).handleReinstall,
		api.RouteRestore:       (*member).handleRestore,
		api.RouteTemplates:     (*member).handleTemplates,
		api.RouteTemplate:      (*member).handleTemplate,
		api.RouteTemplateDrop:  (*member).handleTemplateDrop,
		api.RouteOperations:    (*member).handleOperations,
		api.RouteOperation:     (*member).handleOperation,
		api.RouteVolumes:       (*member).handleVolumes,
		api.RouteVolumeAdd:     (*member).handleVolumeAdd,
		api.RouteVolumeDrop:    (*member).handleVolumeDrop,
		api.RouteVolumeResize:  (*member).handleVolumeResize,
		api.RouteVolumeFree:    (*member).handleVolumeRelease,
		api.RouteNetworks:      (*member).handleNetworks,
		api.RouteNetworkAdd:    (*member).handleNetworkAdd,
		api.RouteNetworkDrop:   (*member).handleNetworkDrop,
		api.RouteNetworkPool:   (*member).handleNetworkPool,
		api.RouteOrphans:       onOrphans((*orphanService).list),
		api.RouteOrphanAdopt:   onOrphans((*orphanService).adopt),
		api.RouteOrphanRemove:  onOrphans((*orphanService).remove),
	}
}

// memberRoutes are answered by the host that was asked. Many of them ask a container's host in their turn, by one of the
// peerRoutes.
func memberRoutes() map[string]handler {
	return map[string]handler{
		api.RouteTemplatePut: jsonOf((*member).handleTemplatePut),
		api.RouteExec:        (*member).handleExec,
		api.RouteLogs:        (*member).handleLogs,
		api.RouteFiles:       (*member).handleFiles,
		api.RouteFilesPut:    (*member).handleFilesPut,
		api.RouteInside:      (*member).handleInside,
		api.RouteProcesses:   (*member).handleProcesses,
		api.RouteWhich:       jsonOf((*member).handleWhich),
		api.RouteEvents:      jsonOf((*member).handleEvents),
		api.RouteCollect:     jsonOf((*member).handleCollect),
		api.RouteMount:       (*member).handleMount,
		api.RouteUmount:      (*member).handleUmount,
		api.RouteDisk:        jsonOf((*member).handleDisk),
		api.RouteStats:       jsonOf((*member).handleStats),
		api.RouteBeans:       (*member).handleBeans,
		api.RouteHistory:     (*member).handleHistory,
	}
}

// peerRoutes are for the agents of the cluster alone.
func peerRoutes() map[string]handler {
	return map[string]handler{
		api.RouteBlob:         (*member).handleBlob,
		api.RouteApply:        jsonOf((*member).handleApply),
		api.RouteRead:         jsonOf((*member).handleRead),
		api.RouteOwnerExec:    (*member).handleOwnerExec,
		api.RouteOwnerLogs:    (*member).handleOwnerLogs,
		api.RouteOwnerInside:  jsonOf((*member).handleOwnerInside),
		api.RouteOwnerProcs:   jsonOf((*member).handleOwnerProcesses),
		api.RouteOwnerFiles:   (*member).handleOwnerFiles,
		api.RouteOwnerPut:     (*member).handleOwnerFilesPut,
		api.RouteOwnerCheck:   jsonOf((*member).handleOwnerCheck),
		api.RouteOwnerEvents:  jsonOf((*member).handleLocalEvents),
		api.RouteOwnerStats:   jsonOf((*member).handleOwnerStats),
		api.RouteOwnerGC:      jsonOf((*member).handleOwnerCollect),
		api.RouteOwnerBeans:   jsonOf((*member).handleOwnerBeans),
		api.RouteOwnerHistory: jsonOf((*member).handleOwnerHistory),
		routeChanges:          (*member).handleChanges,
		routeJudge:            jsonOf(handleJudge),
		routeTrack:            jsonOf((*member).handleTrack),
		routeUsage:            jsonOf((*member).handleUsage),
		routeLocalLog:         jsonOf((*member).handleLocalLog),
		routeProgress:         jsonOf((*member).handleProgress),
		routeRestorable:       jsonOf(handleRestorable),
		routeOffer:            jsonOf((*member).handleOffer),
		routeFit:              jsonOf((*member).handleFit),
		routeSync:             jsonOf((*member).handleSync),
		routeKill:             jsonOf((*member).handleKill),
		routePoweroff:         jsonOf((*member).handlePoweroff),
		routeTurn:             jsonOf((*member).handleTurn),
		routeBoot:             jsonOf((*member).handleBoot),
		routePing:             jsonOf((*member).handlePing),
		routeFull:             jsonOf((*member).handleFull),
		routeLeave:            jsonOf((*member).handleLocalLeave),
		api.RouteOwnerMount:   jsonOf((*member).handleOwnerMount),
		api.RouteOwnerUmount:  jsonOf((*member).handleOwnerUmount),
		api.RouteOwnerDisk:    jsonOf((*member).handleOwnerDisk),
		routeHostname:         jsonOf((*member).handleHostname),

		routeLocalOrphans:       jsonOf(onOrphans((*orphanService).listLocal)),
		routeLocalOrphanRemove:  jsonOf(onOrphans((*orphanService).removeLocal)),
		routeLocalOrphanAdopted: jsonOf(onOrphans((*orphanService).awaitAdopted)),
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
