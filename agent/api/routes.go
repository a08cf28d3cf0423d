package api

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Route is an HTTP method and a path, in the pattern syntax of http.ServeMux. The placeholder {ct} is a CTID or a
// container name.
type Route string

// With replaces the placeholders with args, in order, and escapes them. It panics if there are too many args.
func (r Route) With(args ...any) Route {
	s := string(r)
	for _, arg := range args {
		before, rest, ok := strings.Cut(s, "{")
		if !ok {
			panic("api: too many arguments for route " + string(r))
		}
		_, after, _ := strings.Cut(rest, "}")
		s = before + url.PathEscape(fmt.Sprint(arg)) + after
	}
	return Route(s)
}

// Query appends q as the query string, unless q is empty. Call it at most once.
func (r Route) Query(q url.Values) Route {
	if len(q) == 0 {
		return r
	}
	return r + Route("?"+q.Encode())
}

// Method returns the HTTP method.
func (r Route) Method() string {
	method, _, _ := strings.Cut(string(r), " ")
	return method
}

// Path returns the escaped path, including the query string.
func (r Route) Path() string {
	_, path, _ := strings.Cut(string(r), " ")
	return path
}

// Cluster membership and status.
const (
	RouteInit           Route = "POST /v1/init"
	RouteInitProposal   Route = "POST /v1/init/proposal"
	RouteJoin           Route = "POST /v1/join-cluster"
	RouteRecover        Route = "POST /v1/recover"
	RouteRejoin         Route = "POST /v1/rejoin"
	RouteShutdown       Route = "POST /v1/shutdown"
	RouteUpgradePrepare Route = "POST /v1/upgrade/prepare"
	RouteUpgradeCancel  Route = "POST /v1/upgrade/cancel"
	RouteDoctor         Route = "GET /v1/doctor"
	RouteStatus         Route = "GET /v1/status"
	RouteOpenAPI        Route = "GET /v1/openapi.json"
	RouteEnroll         Route = "POST /v1/enroll"
	RouteTokens         Route = "GET /v1/tokens"
	RouteTokenCreate    Route = "POST /v1/tokens"
	RouteTokenRevoke    Route = "DELETE /v1/tokens/{id}"
	RouteSettings       Route = "GET /v1/settings"
	RouteSettingsUpdate Route = "PUT /v1/settings"
)

// The cluster's CA, and the certificate for users and browsers.
const (
	RouteCertificates         Route = "GET /v1/certificates"
	RouteCA                   Route = "GET /v1/certificates/ca"
	RouteCertificatesRotate   Route = "POST /v1/certificates/rotate"
	RouteCertificateInstall   Route = "PUT /v1/certificates/installed"
	RouteCertificateUninstall Route = "DELETE /v1/certificates/installed"
)

// Users and API tokens.
const (
	RouteWhoAmI         Route = "GET /v1/whoami"
	RouteUsers          Route = "GET /v1/users"
	RouteUserCreate     Route = "POST /v1/users"
	RouteUserSet        Route = "PATCH /v1/users/{name}"
	RouteUserDelete     Route = "DELETE /v1/users/{name}"
	RouteAPITokens      Route = "GET /v1/api-tokens"
	RouteAPITokenCreate Route = "POST /v1/users/{name}/tokens"
	RouteAPITokenRevoke Route = "DELETE /v1/api-tokens/{id}"
)

// Logins.
const (
	RouteLoginLinkCreate Route = "POST /v1/login-links"
	RouteSessionCreate   Route = "POST /v1/sessions"
	RouteSessionEnd      Route = "DELETE /v1/sessions/current"
	RouteLoginMethods    Route = "GET /v1/sessions/methods"
	RoutePasswordLogin   Route = "POST /v1/sessions/password"
	RouteOIDCStart       Route = "POST /v1/sessions/oidc/start"
	RouteOIDCLogin       Route = "POST /v1/sessions/oidc"
)

// Passwords, TOTP, the caller's own API tokens, and the identity provider.
const (
	RouteAccount            Route = "GET /v1/account"
	RouteAccountPassword    Route = "POST /v1/account/password"
	RouteAccountTOTPSeed    Route = "POST /v1/account/totp/seed"
	RouteAccountTOTP        Route = "POST /v1/account/totp"
	RouteAccountTokenCreate Route = "POST /v1/account/tokens"
	RouteAccountTokenRevoke Route = "DELETE /v1/account/tokens/{id}"
	RouteUserPassword       Route = "POST /v1/users/{name}/password"
	RouteUserPasswordDelete Route = "DELETE /v1/users/{name}/password"
	RouteUserTOTPDelete     Route = "DELETE /v1/users/{name}/totp"
	RouteOIDC               Route = "GET /v1/oidc"
	RouteOIDCSet            Route = "PUT /v1/oidc"
	RouteOIDCDelete         Route = "DELETE /v1/oidc"
	RouteOIDCGroupSet       Route = "PUT /v1/oidc/groups/{name}"
	RouteOIDCGroupDelete    Route = "DELETE /v1/oidc/groups/{name}"
)

// Hosts.
const (
	RouteHosts             Route = "GET /v1/hosts"
	RouteHostState         Route = "PUT /v1/hosts/{host}/state"
	RouteHostSet           Route = "PATCH /v1/hosts/{host}"
	RouteHostPower         Route = "POST /v1/hosts/{host}/power"
	RouteHostRemove        Route = "DELETE /v1/hosts/{host}"
	RouteHostRemovePreview Route = "GET /v1/hosts/{host}/loss"
	RouteReconnect         Route = "POST /v1/reconnect"
	RouteWhatIf            Route = "GET /v1/hosts/{host}/whatif"
)

// Plans and operations.
const (
	RouteDrain         Route = "POST /v1/hosts/{host}/drain"
	RouteLeave         Route = "POST /v1/hosts/{host}/leave"
	RouteConsolidate   Route = "POST /v1/consolidate"
	RouteSavings       Route = "GET /v1/savings"
	RouteRebalance     Route = "POST /v1/rebalance"
	RouteMaintain      Route = "POST /v1/maintain"
	RoutePlanAction    Route = "POST /v1/plans/{id}/{action}"
	RouteOperations    Route = "GET /v1/operations"
	RouteOperation     Route = "GET /v1/operations/{id}"
	RouteOperationLog  Route = "GET /v1/operations/{id}/log"
	RouteOperationStop Route = "POST /v1/operations/{id}/stop"
)

// Containers.
const (
	RoutePlace             Route = "POST /v1/place"
	RouteDryRun            Route = "POST /v1/dry-run"
	RouteCapacity          Route = "POST /v1/capacity"
	RouteContainerSettings Route = "GET /v1/container-settings"
	RouteContainers        Route = "GET /v1/containers"
	RouteList              Route = "GET /v1/list"
	RouteCreate            Route = "POST /v1/containers"
	RouteCreateMany        Route = "POST /v1/batch"
	RouteImport            Route = "POST /v1/imports"
	RouteContainer         Route = "GET /v1/containers/{ct}"
	RouteSettingTexts      Route = "GET /v1/containers/{ct}/settings"
	RouteSet               Route = "PATCH /v1/containers/{ct}"
	RouteDestroy           Route = "DELETE /v1/containers/{ct}"
	RouteAction            Route = "POST /v1/containers/{ct}/{action}"
	RouteMigrate           Route = "POST /v1/containers/{ct}/migrate"
	RouteClones            Route = "POST /v1/containers/{ct}/clones"
	RouteTemplateCreate    Route = "POST /v1/containers/{ct}/template"
	RouteTemplateOf        Route = "GET /v1/containers/{ct}/template"
	RouteClone             Route = "POST /v1/containers/{ct}/clone"
	RouteFailover          Route = "POST /v1/containers/{ct}/failover"
	RouteReinstall         Route = "POST /v1/containers/{ct}/reinstall"
	RouteScript            Route = "PUT /v1/containers/{ct}/scripts/{when}"
	RouteSnapshotCreate    Route = "POST /v1/containers/{ct}/snapshots"
	RouteSnapshotSwitch    Route = "POST /v1/containers/{ct}/snapshots/{name}/switch"
	RouteSnapshotDelete    Route = "DELETE /v1/containers/{ct}/snapshots/{name}"
	RouteTrash             Route = "GET /v1/trash"
	RouteTrashRestore      Route = "POST /v1/trash/{ct}/restore"

	RouteSnapshotSchedules      Route = "GET /v1/snapshot-schedules"
	RouteSnapshotScheduleAdd    Route = "POST /v1/snapshot-schedules"
	RouteSnapshotScheduleDelete Route = "DELETE /v1/snapshot-schedules/{name}"
)

// Processes and files in containers.
const (
	RouteExec         Route = "GET /v1/containers/{ct}/exec"
	RouteLogs         Route = "GET /v1/containers/{ct}/logs"
	RouteFiles        Route = "GET /v1/containers/{ct}/files"
	RouteFilesPut     Route = "PUT /v1/containers/{ct}/files"
	RouteRootPut      Route = "PUT /v1/containers/{ct}/root"
	RouteCustomize    Route = "POST /v1/containers/{ct}/inside"
	RouteMount        Route = "POST /v1/containers/{ct}/mount"
	RouteUnmount      Route = "POST /v1/containers/{ct}/umount"
	RouteProcesses    Route = "GET /v1/containers/{ct}/processes"
	RouteChanges      Route = "GET /v1/containers/{ct}/changes"
	RouteCapture      Route = "GET /v1/containers/{ct}/capture"
	RouteProcessOwner Route = "GET /v1/pids/{pid}"
)

// Resource usage.
const (
	RouteStats         Route = "GET /v1/stats"
	RouteUsageHistory  Route = "GET /v1/containers/{ct}/usage"
	RouteHostUsage     Route = "GET /v1/hosts/{host}/usage"
	RouteUsage         Route = "GET /v1/usage"
	RouteUsageMonths   Route = "GET /v1/usage/months"
	RouteDisk          Route = "GET /v1/disk"
	RouteEvents        Route = "GET /v1/events"
	RouteEventStream   Route = "GET /v1/events/stream"
	RouteBeancounters  Route = "GET /v1/containers/{ct}/beans"
	RouteFirewallDrops Route = "GET /v1/containers/{ct}/firewall/drops"
)

// Monitoring. The first two paths have no version, because monitoring systems expect them there.
const (
	RouteMetrics     Route = "GET /metrics"
	RouteHealth      Route = "GET /healthz"
	RouteDiagnostics Route = "GET /v1/hosts/{host}/diagnostics"
	RouteReach       Route = "GET /v1/hosts/{host}/reach/{target}/{port}"
)

// Notifications.
const (
	RouteNotificationTargets      Route = "GET /v1/notification-targets"
	RouteNotificationTargetAdd    Route = "POST /v1/notification-targets"
	RouteNotificationTargetDelete Route = "DELETE /v1/notification-targets/{name}"
	RouteNotificationTest         Route = "POST /v1/notification-targets/{name}/test"

	RoutePeerNotificationTest Route = "POST /v1/local/notification-test"
	RoutePeerNotified         Route = "GET /v1/local/notified"
	RoutePeerDiskUsage        Route = "GET /v1/local/disk-usage"
)

// Templates.
const (
	RouteTemplates      Route = "GET /v1/templates"
	RouteTemplate       Route = "GET /v1/templates/{name}"
	RouteTemplatePut    Route = "PUT /v1/templates/{name}"
	RouteTemplateDelete Route = "DELETE /v1/templates/{name}"
	RouteTemplateGC     Route = "POST /v1/templates/gc"
	RouteTemplateBuild  Route = "POST /v1/templates/{name}/build"
	RouteRecipes        Route = "GET /v1/template-recipes"
)

// Projects.
const (
	RouteProjects      Route = "GET /v1/projects"
	RouteProjectCreate Route = "POST /v1/projects"
	RouteProject       Route = "GET /v1/projects/{name}"
	RouteProjectSet    Route = "PATCH /v1/projects/{name}"
	RouteProjectDelete Route = "DELETE /v1/projects/{name}"

	RouteProjectSuspend Route = "POST /v1/projects/{name}/suspend"
	RouteProjectResume  Route = "POST /v1/projects/{name}/resume"

	RouteChangeProject Route = "POST /v1/containers/{ct}/project"
)

// Volumes, networks and orphans.
const (
	RouteVolumes        Route = "GET /v1/volumes"
	RouteVolumeCreate   Route = "POST /v1/volumes"
	RouteVolumeDelete   Route = "DELETE /v1/volumes/{name}"
	RouteVolumeResize   Route = "POST /v1/volumes/{name}/resize"
	RouteVolumeRelease  Route = "POST /v1/volumes/{name}/release"
	RouteNetworks       Route = "GET /v1/networks"
	RouteNetworkCreate  Route = "POST /v1/networks"
	RouteNetworkDelete  Route = "DELETE /v1/networks/{name}"
	RouteNetworkAddPool Route = "POST /v1/networks/{name}/pools"

	RouteNetworkFloating Route = "PUT /v1/networks/{name}/floating"

	RoutePeerFloatingCheck Route = "POST /v1/local/floating/check"
	RoutePeerFloatingGrant Route = "POST /v1/local/floating/lease"
	RoutePeerFloatingFlows Route = "PUT /v1/local/floating/flows"
	RouteOrphans           Route = "GET /v1/orphans"
	RouteOrphanAdopt       Route = "POST /v1/orphans/{host}/{id}/adopt"
	RouteOrphanRemove      Route = "DELETE /v1/orphans/{host}/{id}"
)

// Storage pools.
const (
	RouteStoragePools      Route = "GET /v1/storage-pools"
	RouteStoragePoolCreate Route = "POST /v1/storage-pools"
	RouteStoragePoolDelete Route = "DELETE /v1/storage-pools/{name}"

	RoutePeerStorage         Route = "GET /v1/local/storage-pools"
	RoutePeerStorageSetUp    Route = "POST /v1/local/storage-pools/set-up"
	RoutePeerStorageEmpty    Route = "POST /v1/local/storage-pools/empty"
	RoutePeerStorageTearDown Route = "POST /v1/local/storage-pools/tear-down"
)

// Backups.
const (
	RouteBackupTargets        Route = "GET /v1/backup-targets"
	RouteBackupTargetAdd      Route = "POST /v1/backup-targets"
	RouteBackupTargetDelete   Route = "DELETE /v1/backup-targets/{name}"
	RouteBackupSchedules      Route = "GET /v1/backup-schedules"
	RouteBackupScheduleAdd    Route = "POST /v1/backup-schedules"
	RouteBackupScheduleDelete Route = "DELETE /v1/backup-schedules/{name}"
	RouteBackups              Route = "GET /v1/backups"
	RouteBackup               Route = "GET /v1/backups/{id}"
	RouteBackupCreate         Route = "POST /v1/backups/create"
	RouteBackupRemove         Route = "POST /v1/backups/remove"
	RouteBackupVerify         Route = "POST /v1/backups/verify"
	RouteBackupRestore        Route = "POST /v1/backups/{id}/restore"
	RouteBackupRestoreCluster Route = "POST /v1/backups/restore-cluster"
	RouteBackupFiles          Route = "GET /v1/backups/{id}/files"
	RouteBackupExport         Route = "POST /v1/containers/{ct}/export"
	RouteBackupImport         Route = "POST /v1/backups/import"
)

// Between agents: the replicated state.
const (
	RoutePeerApply          Route = "POST /v1/apply"
	RoutePeerRead           Route = "GET /v1/read/{id}"
	RoutePeerFind           Route = "GET /v1/read/containers"
	RoutePeerCredential     Route = "GET /v1/read/api-tokens/{id}"
	RoutePeerLastKnown      Route = "GET /v1/last-known"
	RoutePeerLeaseRead      Route = "POST /v1/read/leases"
	RoutePeerOwnership      Route = "POST /v1/read/ownership"
	RoutePeerUsageReport    Route = "POST /v1/local/usage"
	RoutePeerKernelReport   Route = "POST /v1/local/kernel"
	RoutePeerMembership     Route = "GET /v1/membership"
	RoutePeerReleaseVolumes Route = "POST /v1/membership"
)

// Between agents: a host.
const (
	RoutePeerPing            Route = "GET /v1/local/ping"
	RoutePeerAddresses       Route = "POST /v1/local/addresses"
	RoutePeerLeaseGrant      Route = "POST /v1/local/leases"
	RoutePeerFenced          Route = "GET /v1/local/fenced"
	RoutePeerCommitted       Route = "GET /v1/local/committed"
	RoutePeerBootID          Route = "GET /v1/local/boot"
	RoutePeerDiskFull        Route = "GET /v1/local/full"
	RoutePeerPowerOff        Route = "POST /v1/local/poweroff"
	RoutePeerMaintenanceHook Route = "POST /v1/local/turn"
	RoutePeerFlows           Route = "GET /v1/local/flows"
	RoutePeerReleaseFlows    Route = "POST /v1/local/flows/release"
	RoutePeerLostFlows       Route = "POST /v1/local/flows/lost"
	RoutePeerStrayFlows      Route = "POST /v1/local/flows/stray"
	RoutePeerUnanchor        Route = "POST /v1/local/flows/unanchor"
	RoutePeerLeave           Route = "POST /v1/local/leave"
	RoutePeerBlob            Route = "GET /v1/blobs/{digest}"
	RoutePeerTemplateGC      Route = "POST /v1/local/templates/gc"
	RoutePeerUpload          Route = "POST /v1/local/uploads"
	RoutePeerStats           Route = "GET /v1/local/stats"
	RoutePeerDisk            Route = "GET /v1/local/disk"
	RoutePeerOperationLog    Route = "GET /v1/local/operations/{id}/log"
	RoutePeerProgress        Route = "GET /v1/local/operations/{id}/progress"
	RoutePeerBackupProgress  Route = "GET /v1/local/operations/{id}/backup"
	RoutePeerBackupExport    Route = "GET /v1/local/operations/{id}/archive"
	RoutePeerBackupImport    Route = "PUT /v1/local/operations/{id}/archive"
	RoutePeerBackupProbe     Route = "POST /v1/local/backup-target"
	RoutePeerRepository      Route = "POST /v1/local/repository"
	RoutePeerOrphans         Route = "GET /v1/local/orphans"
	RoutePeerOrphanRemove    Route = "DELETE /v1/local/orphans/{id}"
	RoutePeerOrphanAdopted   Route = "POST /v1/local/orphans/{id}/adopted"
	RoutePeerReplication     Route = "GET /v1/local/replication"
	RoutePeerStandby         Route = "GET /v1/local/standbys/{id}"
	RoutePeerStandbyCopy     Route = "GET /v1/local/standbys/{id}/copy"
	RoutePeerProve           Route = "POST /v1/local/copies"
)

// Between agents: a container on the called host.
const (
	RoutePeerSync           Route = "POST /v1/local/containers/{id}/sync"
	RoutePeerInterrupt      Route = "POST /v1/local/containers/{id}/interrupt"
	RoutePeerKill           Route = "POST /v1/local/containers/{id}/kill"
	RoutePeerHostname       Route = "POST /v1/local/containers/{id}/hostname"
	RoutePeerCheckChange    Route = "POST /v1/local/containers/{id}/check-change"
	RoutePeerSleep          Route = "POST /v1/local/containers/{id}/sleep"
	RoutePeerWake           Route = "POST /v1/local/containers/{id}/wake"
	RoutePeerAwake          Route = "GET /v1/local/containers/{id}/awake"
	RoutePeerHoldSleep      Route = "POST /v1/local/containers/{id}/hold-sleep"
	RoutePeerRestorable     Route = "POST /v1/local/containers/{id}/restorable"
	RoutePeerPreflight      Route = "POST /v1/local/containers/{id}/check"
	RoutePeerSourceInfo     Route = "GET /v1/local/containers/{id}/offer"
	RoutePeerCheckTarget    Route = "POST /v1/local/containers/{id}/fit"
	RoutePeerSurvey         Route = "GET /v1/local/survey"
	RoutePeerCopies         Route = "GET /v1/local/survey/copies"
	RoutePeerProbe          Route = "POST /v1/local/survey/links/{host}"
	RoutePeerUsageTrack     Route = "GET /v1/local/containers/{id}/track"
	RoutePeerStandbyTrack   Route = "PUT /v1/local/containers/{id}/track"
	RoutePeerUsageHistory   Route = "GET /v1/local/containers/{id}/usage"
	RoutePeerBeancounters   Route = "GET /v1/local/containers/{id}/beans"
	RoutePeerExec           Route = "GET /v1/local/containers/{id}/exec"
	RoutePeerLogs           Route = "GET /v1/local/containers/{id}/logs"
	RoutePeerTemplateCreate Route = "POST /v1/local/containers/{id}/template"
	RoutePeerSnapshotImage  Route = "GET /v1/local/containers/{id}/snapshot-image"
	RoutePeerSnapshotMemory Route = "GET /v1/local/containers/{id}/snapshot-memory"
	RoutePeerFiles          Route = "GET /v1/local/containers/{id}/files"
	RoutePeerFilesPut       Route = "PUT /v1/local/containers/{id}/files"
	RoutePeerRootPut        Route = "PUT /v1/local/containers/{id}/root"
	RoutePeerCustomize      Route = "POST /v1/local/containers/{id}/inside"
	RoutePeerProcesses      Route = "GET /v1/local/containers/{id}/processes"
	RoutePeerChanges        Route = "GET /v1/local/containers/{id}/changes"
	RoutePeerCapture        Route = "GET /v1/local/containers/{id}/capture"
	RoutePeerMount          Route = "POST /v1/local/containers/{id}/mount"
	RoutePeerUnmount        Route = "POST /v1/local/containers/{id}/umount"
	RoutePeerFirewall       Route = "GET /v1/local/containers/{id}/firewall/drops"
)

// ServedBy says which agent handles a route.
type ServedBy int

const (
	// ByLeader routes are forwarded to the leader. Without a leader, GET requests are served from the local state.
	ByLeader ServedBy = iota
	// ByMember routes are handled by the agent that receives them, which may call other hosts in turn.
	ByMember
	// ByStandalone routes are like ByMember routes, but also work before the host has joined a cluster.
	ByStandalone
)

// MediaType is the content type of a body.
type MediaType string

// Media types of request and response bodies.
const (
	MediaJSON   MediaType = "application/json"
	MediaTar    MediaType = "application/x-tar"
	MediaText   MediaType = "text/plain"
	MediaBinary MediaType = "application/octet-stream"
)

// RouteInfo describes a route. Every route reports a failure as an Error.
type RouteInfo struct {
	Route    Route
	Summary  string
	ServedBy ServedBy
	Access   Access
	// Request and Response hold a zero value of the JSON body, or the MediaType of any other body. They are nil if the
	// body carries no data, and for the routes between agents, whose types are private.
	Request, Response any
}

// Routes returns all routes of the API.
func Routes() []RouteInfo {
	return []RouteInfo{
		{
			RouteInit, "Create a cluster with this host as its first member", ByStandalone, SocketOnly,
			InitRequest{},
			Status{},
		},
		{
			RouteInitProposal, "Get the network that a new cluster would have", ByStandalone, SocketOnly,
			InitRequest{},
			NetworkProposal{},
		},
		{RouteJoin, "Join this host to a cluster", ByStandalone, SocketOnly, JoinRequest{}, Status{}},
		{
			RouteRecover, "Start a new cluster epoch with the reachable hosts", ByMember, SocketOnly,
			RecoverRequest{},
			RecoverPlan{},
		},
		{RouteRejoin, "Enter the cluster epoch that has fenced this host", ByMember, SocketOnly, nil, nil},
		{
			RouteShutdown, "Suspend or stop the containers of this host before it shuts down", ByStandalone, SocketOnly,
			ShutdownRequest{},
			ShutdownReply{},
		},
		{
			RouteUpgradePrepare, "Hold back new operations on this host, and list what a restart would interrupt",
			ByStandalone, SocketOnly,
			UpgradeRequest{},
			UpgradeReply{},
		},
		{RouteUpgradeCancel, "Let operations begin on this host again", ByStandalone, SocketOnly, nil, nil},
		{RouteDoctor, "Check the requirements of this host", ByStandalone, ClusterViewer, nil, []Finding{}},
		{RouteStatus, "Get the status of the cluster", ByStandalone, ProjectViewer, nil, Status{}},
		{RouteOpenAPI, "Get the OpenAPI document of this API", ByMember, Public, nil, MediaJSON},
		{
			RouteEnroll, "Exchange a join token for a host certificate", ByLeader, TokenHolder,
			EnrollRequest{},
			EnrollReply{},
		},
		{RouteTokens, "List join tokens", ByLeader, ClusterAdmin, nil, []Token{}},
		{RouteTokenCreate, "Create a join token", ByLeader, ClusterAdmin, TokenRequest{}, TokenReply{}},
		{RouteTokenRevoke, "Revoke a join token", ByLeader, ClusterAdmin, nil, nil},
		{
			RouteCertificates, "Get the CA and the certificate of each host", ByLeader, ClusterViewer, nil,
			CertificateStatus{},
		},
		{RouteCA, "Get the CA certificate", ByLeader, ProjectViewer, nil, Certificate{}},
		{
			RouteCertificatesRotate, "Replace the CA and the gossip key", ByLeader, ClusterAdmin, nil,
			CertificateStatus{},
		},
		{
			RouteCertificateInstall, "Install a certificate for users and browsers", ByLeader, ClusterAdmin,
			InstallCertificateRequest{},
			CertificateStatus{},
		},
		{RouteCertificateUninstall, "Remove the installed certificate", ByLeader, ClusterAdmin, nil, nil},
		{RouteSettings, "Get the cluster settings", ByLeader, ClusterViewer, nil, Settings{}},
		{RouteSettingsUpdate, "Replace the cluster settings", ByLeader, ClusterAdmin, Settings{}, Settings{}},

		{RouteWhoAmI, "Get the caller's user, role and project", ByMember, ProjectViewer, nil, Identity{}},
		{RouteUsers, "List users", ByLeader, ClusterAdmin, nil, []User{}},
		{RouteUserCreate, "Create a user", ByLeader, ClusterAdmin, UserRequest{}, User{}},
		{RouteUserSet, "Change the role or the project of a user", ByLeader, ClusterAdmin, UserSetRequest{}, User{}},
		{RouteUserDelete, "Delete a user; this revokes the user's API tokens", ByLeader, ClusterAdmin, nil, nil},
		{RouteAPITokens, "List API tokens and sessions (?user=NAME)", ByLeader, ClusterAdmin, nil, []APIToken{}},
		{RouteAPITokenCreate, "Create an API token", ByLeader, ClusterAdmin, APITokenRequest{}, APIToken{}},
		{RouteAPITokenRevoke, "Revoke an API token or a session", ByLeader, ClusterAdmin, nil, nil},
		{
			RouteLoginLinkCreate, "Create a login link; it works once", ByLeader, ProjectViewer,
			LoginLinkRequest{},
			LoginLink{},
		},
		{
			RouteSessionCreate, "Log in with a login link; the response is a session", ByLeader, TokenHolder,
			SessionRequest{},
			Session{},
		},
		{RouteSessionEnd, "End the caller's session; an API token stays valid", ByLeader, ProjectViewer, nil, nil},
		{RouteLoginMethods, "Get the ways to log in", ByMember, Public, nil, LoginMethods{}},
		{RoutePasswordLogin, "Log in with a password", ByLeader, TokenHolder, PasswordLogin{}, Session{}},
		{RouteOIDCStart, "Get the identity provider's login page", ByLeader, Public, OIDCStartRequest{}, OIDCStart{}},
		{RouteOIDCLogin, "Log in through the identity provider", ByLeader, TokenHolder, OIDCLogin{}, Session{}},

		{RouteAccount, "Get the caller's own user and API tokens", ByLeader, ProjectViewer, nil, Account{}},
		{
			RouteAccountPassword, "Change one's own password; this ends one's other sessions", ByLeader, ProjectViewer,
			PasswordChange{},
			PasswordChanged{},
		},
		{RouteAccountTOTPSeed, "Generate a TOTP seed; nothing is stored", ByLeader, ProjectViewer, nil, TOTPSeed{}},
		{RouteAccountTOTP, "Turn one's own TOTP on or off", ByLeader, ProjectViewer, TOTPRequest{}, nil},
		{RouteAccountTokenCreate, "Create one's own API token", ByLeader, ProjectViewer, APITokenRequest{}, APIToken{}},
		{RouteAccountTokenRevoke, "Revoke one's own API token or session", ByLeader, ProjectViewer, nil, nil},
		{RouteUserPassword, "Set the password of a user", ByLeader, ClusterAdmin, PasswordRequest{}, nil},
		{RouteUserPasswordDelete, "Remove the password and TOTP of a user", ByLeader, ClusterAdmin, nil, nil},
		{RouteUserTOTPDelete, "Turn off TOTP for a user", ByLeader, ClusterAdmin, nil, nil},
		{RouteOIDC, "Get the identity provider", ByLeader, ClusterAdmin, nil, OIDC{}},
		{RouteOIDCSet, "Add or change the identity provider", ByLeader, ClusterAdmin, OIDCRequest{}, OIDC{}},
		{RouteOIDCDelete, "Remove the identity provider; this deletes its users", ByLeader, ClusterAdmin, nil, nil},
		{RouteOIDCGroupSet, "Map a group of the identity provider", ByLeader, ClusterAdmin, GroupRequest{}, OIDC{}},
		{
			RouteOIDCGroupDelete, "Remove the mapping of a group; this deletes the users who then have no role",
			ByLeader, ClusterAdmin, nil, nil,
		},

		{RouteHosts, "List hosts", ByLeader, ClusterViewer, nil, []Host{}},
		{RouteHostState, "Cordon or activate a host", ByLeader, ClusterOperator, HostStateRequest{}, Host{}},
		{RouteHostSet, "Change the settings of a host", ByLeader, ClusterAdmin, HostSetRequest{}, Host{}},
		{RouteHostPower, "Power a host off or on", ByLeader, ClusterAdmin, PowerRequest{}, Host{}},
		{RouteHostRemove, "Remove a dead host and its containers", ByLeader, ClusterAdmin, nil, RemovedHost{}},
		{RouteHostRemovePreview, "List what removing a host would delete", ByLeader, ClusterViewer, nil, RemovedHost{}},
		{
			RouteReconnect, "Exchange addresses with the host at an address", ByMember, ClusterAdmin,
			ReconnectRequest{},
			ReconnectReply{},
		},
		{RouteWhatIf, "Predict the effect of losing a host", ByLeader, ClusterViewer, nil, WhatIfReply{}},

		{RouteDrain, "Migrate all containers off a host", ByLeader, ClusterOperator, PlanRequest{}, Operation{}},
		{RouteLeave, "Drain a host and remove it from the cluster", ByLeader, ClusterAdmin, PlanRequest{}, Operation{}},
		{RouteConsolidate, "Pack containers onto fewer hosts", ByLeader, ClusterOperator, PlanRequest{}, Operation{}},
		{RouteSavings, "Predict what reserving by demand would save", ByLeader, ClusterViewer, nil, Savings{}},
		{RouteRebalance, "Even out the load of the hosts", ByLeader, ClusterOperator, PlanRequest{}, Operation{}},
		{RouteMaintain, "Start rolling maintenance", ByLeader, ClusterAdmin, PlanRequest{}, Operation{}},
		{RoutePlanAction, "Approve, reject, pause, resume or stop a plan", ByLeader, ClusterOperator, nil, Operation{}},
		{RouteOperations, "List operations", ByLeader, ProjectViewer, nil, []Operation{}},
		{RouteOperation, "Get an operation (?wait=SECONDS, ?progress=1)", ByLeader, ProjectViewer, nil, Operation{}},
		{RouteOperationLog, "Get the CRIU logs of a failed migration", ByLeader, ClusterOperator, nil, MediaText},
		{
			RouteOperationStop, "Stop an operation before its commit; ?now=1 also stops the migrations of a plan",
			ByLeader, ClusterOperator, nil,
			Operation{},
		},

		{
			RoutePlace, "Explain where a container would be placed", ByLeader, ClusterViewer,
			CreateRequest{},
			PlaceReply{},
		},
		{
			RouteCapacity, "Count how many more such containers fit", ByLeader, ClusterViewer,
			CreateRequest{},
			CapacityReply{},
		},
		{
			RouteContainerSettings, "List the settings that a container can have", ByMember, ProjectViewer, nil,
			[]Setting{},
		},
		{RouteContainers, "List containers", ByLeader, ProjectViewer, nil, []Container{}},
		{RouteList, "List container summaries", ByLeader, ProjectViewer, nil, []ContainerSummary{}},
		{
			RouteDryRun, "Check whether a creation would succeed, and change nothing", ByLeader, ProjectOperator,
			DryRunRequest{},
			nil,
		},
		{RouteCreate, "Create a container", ByLeader, ProjectOperator, CreateRequest{}, Container{}},
		{
			RouteCreateMany, "Create several containers; all are created or none", ByLeader, ProjectOperator,
			CreateManyRequest{},
			[]Created{},
		},
		{
			RouteImport,
			"Create a stopped container without files; the template is imported-systemd, imported-sysv or imported",
			ByLeader, ProjectOperator,
			CreateRequest{},
			Container{},
		},
		{RouteContainer, "Get a container (?dropped=1)", ByLeader, ProjectViewer, nil, Container{}},
		{
			RouteSettingTexts, "Get the settings of a container in their text form", ByLeader, ProjectViewer, nil,
			[]SettingText{},
		},
		{RouteSet, "Change a container", ByLeader, ProjectOperator, SetRequest{}, Container{}},
		{RouteDestroy, "Destroy a container (?force=1, ?now=1)", ByLeader, ProjectOperator, nil, nil},
		{
			RouteAction, "Start, stop, restart, suspend, resume or destroy a container, or put it to sleep", ByLeader,
			ProjectUser,
			ActionRequest{},
			Container{},
		},
		{
			RouteMigrate, "Migrate a container; with check_only, return the preflight result", ByLeader,
			ClusterOperator,
			MigrateRequest{},
			Operation{},
		},
		{
			RouteClone, "Clone a container; the response is the clone", ByLeader, ProjectOperator,
			CloneRequest{},
			Container{},
		},
		{RouteClones, "Make several clones of a container", ByLeader, ProjectOperator, ClonesRequest{}, []Created{}},
		{RouteTemplateOf, "Get a container's template, also without a name", ByLeader, ProjectViewer, nil, Template{}},
		{
			RouteTemplateCreate, "Make a template of a container's files", ByMember, ProjectOperator,
			TemplateCreateRequest{},
			Template{},
		},
		{
			RouteFailover, "Fail a container over to its standby", ByLeader, ClusterOperator,
			FailoverRequest{},
			Container{},
		},
		{
			RouteReinstall, "Reinstall a container from a template", ByLeader, ProjectOperator,
			ReinstallRequest{},
			Container{},
		},
		{RouteScript, "Set an action script; empty text deletes it", ByLeader, RootOnly, cluster.Script{}, Container{}},
		{RouteSnapshotCreate, "Create a snapshot", ByLeader, ProjectOperator, SnapshotRequest{}, Container{}},
		{RouteSnapshotSwitch, "Restore a snapshot", ByLeader, ProjectUser, SwitchRequest{}, Container{}},
		{RouteSnapshotDelete, "Delete a snapshot", ByLeader, ProjectOperator, nil, Container{}},
		{RouteSnapshotSchedules, "List snapshot schedules", ByLeader, ProjectViewer, nil, []Schedule{}},
		{RouteSnapshotScheduleAdd, "Create a snapshot schedule", ByLeader, ClusterAdmin, ScheduleRequest{}, Schedule{}},
		{
			RouteSnapshotScheduleDelete, "Remove a snapshot schedule; its snapshots stay", ByLeader, ClusterAdmin, nil,
			nil,
		},
		{RouteTrash, "List the containers in the trash", ByLeader, ProjectViewer, nil, []Container{}},
		{
			RouteTrashRestore, "Restore a container from the trash", ByLeader, ProjectOperator,
			RestoreRequest{},
			Container{},
		},

		{RouteExec, "Run a command over a WebSocket; see Exec", ByMember, ProjectUser, nil, nil},
		{
			RouteLogs,
			"Get the boot log or the output of the application (?follow=1, ?tail=LINES, ?offset=BYTES, ?raw=1)",
			ByMember, ProjectViewer, nil, MediaText,
		},
		{
			RouteFiles, "Download files; the trailer X-Vz-Error reports a late error (?path=PATH)", ByMember,
			ProjectUser, nil, MediaTar,
		},
		{
			RouteFilesPut, "Upload files (?path=PATH, ?rename=1, ?root=1)", ByMember, ProjectUser, MediaTar,
			FilesReply{},
		},
		{
			RouteRootPut, "Upload the root file system of a container without files; the archive may be compressed",
			ByMember, ProjectOperator, MediaTar,
			RootReply{},
		},
		{
			RouteCustomize, "Set passwords, SSH keys or the time zone", ByMember, ProjectUser,
			CustomizeRequest{},
			nil,
		},
		{
			RouteMount, "Mount the root file system or a snapshot; the mount is on the container's host", ByMember,
			ClusterAdmin,
			MountRequest{},
			MountReply{},
		},
		{RouteUnmount, "Unmount the root file system or a snapshot", ByMember, ClusterAdmin, MountRequest{}, nil},
		{
			RouteChanges, "List the changed files of a container (?path=PATH, ?since=SNAPSHOT, ?snapshot=SNAPSHOT)",
			ByMember, ProjectUser, nil,
			Changes{},
		},
		{
			RouteCapture,
			"Capture the traffic of a container; a line has at, length and data (base64), or lost (?interface=NAME)",
			ByMember, ProjectUser, nil, MediaJSONLines,
		},
		{RouteProcesses, "List the processes of a container", ByMember, ProjectViewer, nil, []Process{}},
		{
			RouteProcessOwner, "Find the container of a process on this host", ByMember, ClusterViewer, nil,
			ProcessOwner{},
		},

		{
			RouteStats, "Get the usage of running containers (?ct=CT, ?host=HOST)", ByMember, ProjectViewer, nil,
			[]Stats{},
		},
		{
			RouteHostUsage, "Get the total usage of a host's containers over the last day", ByMember, ClusterViewer,
			nil,
			UsageHistory{},
		},
		{
			RouteUsageHistory, "Get the usage of a container over the last day", ByMember, ProjectViewer, nil,
			UsageHistory{},
		},
		{RouteUsage, "Get the usage records of a month (?month=MONTH)", ByLeader, ProjectViewer, nil, UsageReport{}},
		{RouteUsageMonths, "List the usage totals of each month", ByLeader, ProjectViewer, nil, []MonthRecord{}},
		{RouteDisk, "Get the disk usage of containers (?ct=CT)", ByMember, ProjectViewer, nil, []Disk{}},
		{
			RouteEvents, "List events (?ct=CT, ?since=TIME, ?type=TYPES, ?user=NAME, ?after=ID, ?before=ID, ?limit=N)",
			ByLeader, ProjectViewer, nil,
			EventPage{},
		},
		{
			RouteEventStream,
			"Follow events; Last-Event-ID resumes (?ct=CT, ?since=TIME, ?type=TYPES, ?user=NAME, ?after=ID)", ByMember,
			ProjectViewer, nil, MediaEventStream,
		},
		{RouteBeancounters, "Get the user beancounters of a container", ByMember, ProjectViewer, nil, []Beancounter{}},
		{RouteFirewallDrops, "Get what the firewall has dropped", ByMember, ProjectViewer, nil, FirewallDrops{}},

		{
			RouteMetrics, "Get the Prometheus metrics of this host; it also works without a leader", ByMember,
			ClusterViewer, nil, MediaText,
		},
		{
			RouteHealth, "Check that this host is healthy and has a leader; the status is 503 otherwise", ByStandalone,
			Public, nil, MediaText,
		},
		{
			RouteDiagnostics, "Get the log, configuration and metrics of a host's agent", ByMember, ClusterAdmin, nil,
			Diagnostics{},
		},
		{
			RouteReach, "Connect from a host to a published TCP port or the agent of a target host", ByMember,
			ClusterAdmin, nil,
			Reach{},
		},

		{RouteNotificationTargets, "List notification targets", ByLeader, ClusterAdmin, nil, []NotificationTarget{}},
		{
			RouteNotificationTargetAdd, "Add a notification target, or replace its settings", ByLeader, ClusterAdmin,
			NotificationTargetRequest{},
			NotificationTarget{},
		},
		{RouteNotificationTargetDelete, "Remove a notification target", ByLeader, ClusterAdmin, nil, nil},
		{
			RouteNotificationTest, "Send a test notification", ByLeader, ClusterAdmin,
			NotificationTest{},
			NotificationTest{},
		},
		{RoutePeerNotificationTest, "Send a test notification from the host", ByMember, PeersOnly, nil, nil},
		{RoutePeerNotified, "List the targets that the host has told of a lost quorum", ByMember, PeersOnly, nil, nil},
		{RoutePeerDiskUsage, "Get how full the host's disk and private layers are", ByMember, PeersOnly, nil, nil},

		{RouteTemplates, "List templates", ByLeader, ProjectViewer, nil, []Template{}},
		{RouteTemplate, "Get a template", ByLeader, ProjectViewer, nil, Template{}},
		{
			RouteTemplatePut, "Upload a template; the archive may be compressed (?init=COMMAND)", ByMember,
			ProjectAdmin, MediaTar,
			Template{},
		},
		{
			RouteTemplateBuild, "Build a template from its recipe; the host needs access to a package mirror", ByMember,
			ClusterAdmin, nil,
			Template{},
		},
		{RouteRecipes, "List the templates that the host can build", ByMember, ClusterAdmin, nil, []Recipe{}},
		{RouteTemplateDelete, "Delete a template", ByLeader, ProjectAdmin, nil, nil},
		{
			RouteTemplateGC, "Delete unused template copies on all hosts", ByMember, ClusterOperator,
			CollectRequest{},
			CollectResult{},
		},

		{RouteProjects, "List projects", ByLeader, ProjectViewer, nil, []Project{}},
		{RouteProjectCreate, "Create a project", ByLeader, ClusterAdmin, ProjectRequest{}, Project{}},
		{RouteProject, "Get a project with its usage", ByLeader, ProjectViewer, nil, Project{}},
		{RouteProjectSet, "Change a project's quotas and rules", ByLeader, ClusterAdmin, QuotaRequest{}, Project{}},
		{
			RouteProjectSuspend, "Stop a project's containers and lock its users out", ByLeader, ClusterAdmin,
			SuspendRequest{},
			Project{},
		},
		{RouteProjectResume, "Undo the suspension of a project", ByLeader, ClusterAdmin, nil, Project{}},
		{
			RouteChangeProject, "Move a stopped container to another project", ByLeader, ClusterAdmin,
			ChangeProjectRequest{},
			Container{},
		},
		{
			RouteProjectDelete, "Delete a project; it must have no objects and no users", ByLeader, ClusterAdmin,
			nil, nil,
		},

		{RouteStoragePools, "List storage pools", ByLeader, ProjectViewer, nil, []StoragePool{}},
		{
			RouteStoragePoolCreate, "Create a storage pool, or add hosts to it", ByLeader, ClusterAdmin,
			StoragePoolRequest{},
			StoragePool{},
		},
		{RouteStoragePoolDelete, "Remove a storage pool (?host=HOST, ?force=1)", ByLeader, ClusterAdmin, nil, nil},
		{RouteVolumes, "List volumes", ByLeader, ProjectViewer, nil, []Volume{}},
		{RouteVolumeCreate, "Create a volume", ByLeader, ProjectOperator, VolumeRequest{}, Volume{}},
		{RouteVolumeDelete, "Delete a volume", ByLeader, ProjectOperator, nil, nil},
		{RouteVolumeResize, "Resize a volume", ByLeader, ProjectOperator, VolumeResizeRequest{}, Volume{}},
		{RouteVolumeRelease, "Release a volume from the container of a removed host", ByLeader, ClusterAdmin, nil, nil},
		{RouteNetworks, "List networks", ByLeader, ProjectViewer, nil, []Network{}},
		{RouteNetworkCreate, "Create a network", ByLeader, ClusterAdmin, Network{}, Network{}},
		{RouteNetworkDelete, "Delete a network", ByLeader, ClusterAdmin, nil, nil},
		{
			RouteNetworkAddPool, "Add an address pool to a network", ByLeader, ClusterAdmin,
			cluster.AddressPool{},
			Network{},
		},
		{
			RouteNetworkFloating, "Replace or remove the floating address of a NAT network", ByLeader, ClusterAdmin,
			FloatingRequest{},
			Network{},
		},
		{RouteOrphans, "List orphans", ByLeader, ClusterViewer, nil, OrphanList{}},
		{
			RouteOrphanAdopt, "Adopt an orphan as a container or volume", ByLeader, ClusterAdmin,
			cluster.AdoptOptions{},
			Adoption{},
		},
		{RouteOrphanRemove, "Delete an orphan", ByLeader, ClusterAdmin, nil, nil},

		{RouteBackupTargets, "List backup targets", ByLeader, ProjectViewer, nil, []BackupTarget{}},
		{
			RouteBackupTargetAdd,
			"Add a backup target, or replace its credentials; only this response shows a generated password", ByLeader,
			ClusterAdmin,
			BackupTargetRequest{},
			BackupTarget{},
		},
		{RouteBackupTargetDelete, "Remove a backup target; its repository stays", ByLeader, ClusterAdmin, nil, nil},
		{RouteBackupSchedules, "List backup schedules", ByLeader, ProjectViewer, nil, []BackupSchedule{}},
		{
			RouteBackupScheduleAdd, "Create a backup schedule", ByLeader, ClusterAdmin,
			BackupScheduleRequest{},
			BackupSchedule{},
		},
		{RouteBackupScheduleDelete, "Remove a backup schedule; its backups stay", ByLeader, ClusterAdmin, nil, nil},
		{RouteBackups, "List backups, oldest first (?target=NAME, ?ct=CT)", ByLeader, ProjectViewer, nil, []Backup{}},
		{
			RouteBackup, "Get a backup by its ID or a unique prefix (?target=NAME)", ByLeader, ProjectViewer, nil,
			Backup{},
		},
		{
			RouteBackupCreate, "Start a backup of containers or of the cluster's state", ByLeader, ProjectOperator,
			BackupRequest{},
			Operation{},
		},
		{
			RouteBackupRemove, "Start to delete backups and free their space", ByLeader, ProjectAdmin,
			BackupRemoveRequest{},
			Operation{},
		},
		{
			RouteBackupVerify, "Start a check of a repository", ByLeader, ClusterOperator,
			BackupVerifyRequest{},
			Operation{},
		},
		{
			RouteBackupRestore, "Start to restore a container", ByLeader, ProjectOperator,
			BackupRestoreRequest{},
			Operation{},
		},
		{
			RouteBackupRestoreCluster, "Start to restore the projects, networks, users and containers of a cluster",
			ByLeader, RootOnly,
			ClusterRestoreRequest{},
			Operation{},
		},
		{
			RouteBackupFiles,
			"Download files of a backup; the trailer X-Vz-Error reports a late error (?path=PATH, ?target=NAME)",
			ByLeader, ProjectOperator, nil, MediaTar,
		},
		{
			RouteBackupExport, "Download a container as a backup file; the trailer X-Vz-Error reports a late error",
			ByLeader, ProjectOperator, nil, MediaBinary,
		},
		{
			RouteBackupImport,
			"Restore a container from a backup file; the options are those of a restore (?options=JSON)", ByLeader,
			ProjectOperator, MediaBinary,
			Operation{},
		},

		{RoutePeerApply, "Commit a command on the leader", ByMember, PeersOnly, nil, nil},
		{RoutePeerRead, "Read a container on the leader, after a barrier", ByMember, PeersOnly, nil, nil},
		{RoutePeerFind, "Find a container on the leader (?ct=CT, ?in=PROJECT)", ByMember, PeersOnly, nil, nil},
		{RoutePeerCredential, "Read an API token and its user on the leader", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerLastKnown, "Get the caller's containers from the host's replica", ByMember, HostCertificate,
			nil, nil,
		},
		{RoutePeerLeaseRead, "Renew leases with the quorum, by a read after a barrier", ByMember, PeersOnly, nil, nil},
		{RoutePeerOwnership, "Check ownership stamps on the leader, after a barrier", ByMember, PeersOnly, nil, nil},
		{RoutePeerUsageReport, "Report container usage to the leader", ByMember, PeersOnly, nil, nil},
		{RoutePeerKernelReport, "Report kernel features to the leader", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerMembership, "Ask whether the caller was removed from the cluster", ByMember, HostCertificate,
			nil, nil,
		},
		{
			RoutePeerReleaseVolumes, "Report that the containers of the removed caller have exited", ByMember,
			HostCertificate, nil, nil,
		},

		{RoutePeerPing, "Check that the agent is reachable", ByMember, PeersOnly, nil, nil},
		{RoutePeerAddresses, "Exchange the addresses of hosts", ByMember, HostCertificate, nil, nil},
		{RoutePeerLeaseGrant, "Renew leases with the host of their standby", ByMember, PeersOnly, nil, nil},
		{RoutePeerFloatingCheck, "Check that the host can hold a new floating address", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerFloatingGrant, "Renew the lease of a floating address with its standby", ByMember, PeersOnly,
			nil, nil,
		},
		{
			RoutePeerFloatingFlows, "Send the connections of a floating address, and optionally hand it over", ByMember,
			PeersOnly, nil, nil,
		},
		{RoutePeerFenced, "List the containers whose lease has expired on the host", ByMember, PeersOnly, nil, nil},
		{RoutePeerCommitted, "Get the index of the last committed log entry", ByMember, PeersOnly, nil, nil},
		{RoutePeerBootID, "Get the boot ID", ByMember, PeersOnly, nil, nil},
		{RoutePeerDiskFull, "Get a list with the host's name if its disk is full", ByMember, PeersOnly, nil, nil},
		{RoutePeerPowerOff, "Power the host off", ByMember, PeersOnly, nil, nil},
		{RoutePeerMaintenanceHook, "Run a maintenance hook", ByMember, PeersOnly, nil, nil},
		{RoutePeerFlows, "Count the connections through NAT that depend on the host", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerReleaseFlows, "Wait for the connections through NAT, and reset the others", ByMember, PeersOnly,
			nil, nil,
		},
		{RoutePeerLostFlows, "Find the flows that the host no longer tracks", ByMember, PeersOnly, nil, nil},
		{RoutePeerStrayFlows, "Restore the anchors of flows that the host tracks", ByMember, PeersOnly, nil, nil},
		{RoutePeerUnanchor, "Stop sending flows to the host that translated them", ByMember, PeersOnly, nil, nil},
		{RoutePeerLeave, "Prepare the host for its removal", ByMember, PeersOnly, nil, nil},
		{RoutePeerBlob, "Download a template archive, or its image (?bundle=DIGEST)", ByMember, PeersOnly, nil, nil},
		{RoutePeerTemplateGC, "Delete unused template copies", ByMember, PeersOnly, nil, nil},
		{RoutePeerUpload, "Hold a project's turn to upload a template (?project=NAME)", ByMember, PeersOnly, nil, nil},
		{RoutePeerStats, "Get the usage of the host's containers (?ct=CTID)", ByMember, PeersOnly, nil, nil},
		{RoutePeerDisk, "Get the disk usage of the host's containers (?ct=CTID)", ByMember, PeersOnly, nil, nil},
		{RoutePeerOperationLog, "Get the host's CRIU logs of a migration", ByMember, PeersOnly, nil, nil},
		{RoutePeerProgress, "Get the progress of a migration from its source", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerBackupProgress, "Get the progress of a backup or restore from its host", ByMember, PeersOnly,
			nil, nil,
		},
		{RoutePeerBackupExport, "Download the backup file of an export", ByMember, PeersOnly, nil, nil},
		{RoutePeerBackupImport, "Upload the backup file of an import", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerBackupProbe, "Check that the host reaches the repository of a backup target", ByMember, PeersOnly,
			nil, nil,
		},
		{
			RoutePeerRepository, "Work on the repository of a backup target for a witness that leads", ByMember,
			PeersOnly, nil, nil,
		},
		{RoutePeerStorage, "Measure and report the host's storage pools", ByMember, PeersOnly, nil, nil},
		{RoutePeerStorageSetUp, "Mark the place of a storage pool", ByMember, PeersOnly, nil, nil},
		{RoutePeerStorageEmpty, "Check that a storage pool has only cached copies", ByMember, PeersOnly, nil, nil},
		{RoutePeerStorageTearDown, "Remove the mark of a storage pool", ByMember, PeersOnly, nil, nil},
		{RoutePeerOrphans, "List the host's orphans (?size=1)", ByMember, PeersOnly, nil, nil},
		{RoutePeerOrphanRemove, "Delete an orphan", ByMember, PeersOnly, nil, nil},
		{RoutePeerOrphanAdopted, "Wait until the data of an adopted orphan is in place", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerReplication, "List the syncs that the host sends or receives (?ct=CTID adds recent syncs)",
			ByMember, PeersOnly, nil, nil,
		},
		{
			RoutePeerStandbyCopy, "Get the versions of the host's standby copy of a container", ByMember, PeersOnly,
			nil, nil,
		},
		{
			RoutePeerProve, "Get the versions of the layers and volumes that the host owns", ByMember, PeersOnly,
			nil, nil,
		},
		{
			RoutePeerStandby, "Upgrade the connection to a stream of syncs from the container's owner", ByMember,
			PeersOnly, nil, nil,
		},

		{RoutePeerSync, "Wait until the host has applied a change", ByMember, PeersOnly, nil, nil},
		{RoutePeerInterrupt, "Interrupt a task, a suspend or a sleep", ByMember, PeersOnly, nil, nil},
		{RoutePeerKill, "Kill the container's processes", ByMember, PeersOnly, nil, nil},
		{RoutePeerHostname, "Set the hostname of a running container", ByMember, PeersOnly, nil, nil},
		{
			RoutePeerCheckChange, "Check that the host could start the container with new settings", ByMember,
			PeersOnly, nil, nil,
		},
		{RoutePeerSleep, "Put the container to sleep", ByMember, PeersOnly, nil, nil},
		{RoutePeerWake, "Wake the container, and deliver packets to it", ByMember, PeersOnly, nil, nil},
		{RoutePeerHoldSleep, "Keep the container asleep or awake for a moment", ByMember, PeersOnly, nil, nil},
		{RoutePeerAwake, "Say why the container does not sleep", ByMember, PeersOnly, nil, nil},
		{RoutePeerRestorable, "Check that saved memory fits the RAM limit", ByMember, PeersOnly, nil, nil},
		{RoutePeerPreflight, "Run the migration preflight (?to=HOST)", ByMember, PeersOnly, nil, nil},
		{RoutePeerSourceInfo, "Get what a migration target must know (?live=1)", ByMember, PeersOnly, nil, nil},
		{RoutePeerCheckTarget, "List what blocks a migration to this host", ByMember, PeersOnly, nil, nil},
		{RoutePeerSurvey, "Get the files that migrations from this host would send", ByMember, PeersOnly, nil, nil},
		{RoutePeerCopies, "Describe the copies of the caller's containers", ByMember, PeersOnly, nil, nil},
		{RoutePeerProbe, "Measure the speed of migrations to another host", ByMember, PeersOnly, nil, nil},
		{RoutePeerUsageTrack, "Get the usage samples, also shortly after a migration", ByMember, PeersOnly, nil, nil},
		{RoutePeerStandbyTrack, "Keep the usage samples for a failover", ByMember, PeersOnly, nil, nil},
		{RoutePeerUsageHistory, "Get the usage over the last day", ByMember, PeersOnly, nil, nil},
		{RoutePeerFirewall, "Get what the firewall has dropped", ByMember, PeersOnly, nil, nil},
		{RoutePeerBeancounters, "Get the user beancounters", ByMember, PeersOnly, nil, nil},
		{RoutePeerExec, "Run a command over a WebSocket", ByMember, PeersOnly, nil, nil},
		{RoutePeerLogs, "Get the boot log", ByMember, PeersOnly, nil, nil},
		{RoutePeerTemplateCreate, "Make a template of a container's files", ByMember, PeersOnly, nil, nil},
		{RoutePeerSnapshotImage, "Download an image of a snapshot (?image=PATH)", ByMember, PeersOnly, nil, nil},
		{RoutePeerSnapshotMemory, "Download the memory of a snapshot (?snapshot=NAME)", ByMember, PeersOnly, nil, nil},
		{RoutePeerFiles, "Download files", ByMember, PeersOnly, nil, nil},
		{RoutePeerFilesPut, "Upload files", ByMember, PeersOnly, nil, nil},
		{RoutePeerRootPut, "Upload a root file system", ByMember, PeersOnly, nil, nil},
		{RoutePeerCustomize, "Set passwords, SSH keys or the time zone", ByMember, PeersOnly, nil, nil},
		{RoutePeerChanges, "List changed files", ByMember, PeersOnly, nil, nil},
		{RoutePeerCapture, "Capture the traffic", ByMember, PeersOnly, nil, nil},
		{RoutePeerProcesses, "List processes", ByMember, PeersOnly, nil, nil},
		{RoutePeerMount, "Mount the root file system or a snapshot", ByMember, PeersOnly, nil, nil},
		{RoutePeerUnmount, "Unmount the root file system or a snapshot", ByMember, PeersOnly, nil, nil},
	}
}
