package api

import "github.com/vzcluster/vzcluster/cluster"

// This file has one row for each route. The comment of a row continues its summary, also in the client's method.

// Cluster membership and status.
var (
	RouteInit = route("POST /v1/init", "Create a cluster with this host as its first member",
		ByStandalone, SocketOnly, InitRequest{}, Status{}, method("Init"))
	// It changes nothing.
	RouteInitProposal = route("POST /v1/init/proposal", "Get the network that a new cluster would have",
		ByStandalone, SocketOnly, InitRequest{}, NetworkProposal{}, method("ProposeNetwork"))
	RouteJoin = route("POST /v1/join-cluster", "Join this host to a cluster",
		ByStandalone, SocketOnly, JoinRequest{}, Status{}, Secret, method("Join"))
	// The request may ask only for the plan. After a recovery, the agent restarts.
	RouteRecover = route("POST /v1/recover", "Start a new cluster epoch with the reachable hosts",
		ByMember, SocketOnly, RecoverRequest{}, RecoverPlan{}, method("Recover"))
	// The agent restarts afterwards.
	RouteRejoin = route("POST /v1/rejoin", "Enter the cluster epoch that has fenced this host",
		ByMember, SocketOnly, nil, nil, method("Rejoin"))
	RouteShutdown = route("POST /v1/shutdown", "Suspend or stop the containers of this host before it shuts down",
		ByStandalone, SocketOnly, ShutdownRequest{}, ShutdownReply{}, method("Shutdown"))
	// Repeat it until the reply has nothing to wait for.
	RouteUpgradePrepare = route("POST /v1/upgrade/prepare",
		"Hold back new operations on this host, and list what a restart would interrupt",
		ByStandalone, SocketOnly, UpgradeRequest{}, UpgradeReply{}, method("PrepareUpgrade"))
	RouteUpgradeCancel = route("POST /v1/upgrade/cancel", "Let operations begin on this host again",
		ByStandalone, SocketOnly, nil, nil, method("CancelUpgrade"))
	RouteDoctor = route("GET /v1/doctor", "Check the requirements of this host",
		ByStandalone, ClusterViewer, nil, []Finding{}, method("Doctor"))
	RouteStatus = route("GET /v1/status", "Get the status of the cluster",
		ByStandalone, ProjectViewer, nil, Status{}, method("Status"))
	RouteOpenAPI = route("GET /v1/openapi.json", "Get the OpenAPI document of this API",
		ByMember, Public, nil, MediaJSON)
	RouteEnroll = route("POST /v1/enroll", "Exchange a join token for a host certificate",
		ByLeader, TokenHolder, EnrollRequest{}, EnrollReply{}, Tolerant, Secret)
	// The response has no secrets.
	RouteTokens = route("GET /v1/tokens", "List join tokens",
		ByLeader, ClusterAdmin, nil, []Token{}, method("Tokens"))
	RouteTokenCreate = route("POST /v1/tokens", "Create a join token",
		ByLeader, ClusterAdmin, TokenRequest{}, TokenReply{}, Creates)
	RouteTokenRevoke = route("DELETE /v1/tokens/{id}", "Revoke a join token",
		ByLeader, ClusterAdmin, nil, nil, method("RevokeToken"))
)

// The cluster's CA, and the certificate for users and browsers.
var (
	RouteCertificates = route("GET /v1/certificates", "Get the CA and the certificate of each host",
		ByLeader, ClusterViewer, nil, CertificateStatus{}, method("Certificates"))
	RouteCA = route("GET /v1/certificates/ca", "Get the CA certificate",
		ByLeader, ProjectViewer, nil, Certificate{}, method("CA"))
	// The response waits for the hosts that are up. A remote client needs its CA for the next connection.
	RouteCertificatesRotate = route("POST /v1/certificates/rotate", "Replace the CA and the gossip key",
		ByLeader, ClusterAdmin, nil, CertificateStatus{}, method("RotateCertificates"))
	// All hosts present it to those who connect to one of its names.
	RouteCertificateInstall = route("PUT /v1/certificates/installed", "Install a certificate for users and browsers",
		ByLeader, ClusterAdmin, InstallCertificateRequest{}, CertificateStatus{}, method("InstallCertificate"))
	RouteCertificateUninstall = route("DELETE /v1/certificates/installed", "Remove the installed certificate",
		ByLeader, ClusterAdmin, nil, nil, method("UninstallCertificate"))
)

// The cluster's settings.
var (
	RouteSettings = route("GET /v1/settings", "Get the cluster settings",
		ByLeader, ClusterViewer, nil, Settings{}, method("Settings"))
	RouteSettingsUpdate = route("PUT /v1/settings", "Replace the cluster settings",
		ByLeader, ClusterAdmin, Settings{}, Settings{}, method("UpdateSettings"))
)

// Users and API tokens.
var (
	RouteWhoAmI = route("GET /v1/whoami", "Get the caller's user, role and project",
		ByMember, ProjectViewer, nil, Identity{}, method("WhoAmI"))
	RouteUsers = route("GET /v1/users", "List users",
		ByLeader, ClusterAdmin, nil, []User{}, method("Users"))
	// The user has no API token yet.
	RouteUserCreate = route("POST /v1/users", "Create a user",
		ByLeader, ClusterAdmin, UserRequest{}, User{}, Creates, method("CreateUser"))
	RouteUserSet = route("PATCH /v1/users/{name}", "Change the role or the project of a user",
		ByLeader, ClusterAdmin, UserSetRequest{}, User{}, method("SetUser"))
	RouteUserDelete = route("DELETE /v1/users/{name}", "Delete a user; this revokes the user's API tokens",
		ByLeader, ClusterAdmin, nil, nil, method("DeleteUser"))
	RouteAPITokens = route("GET /v1/api-tokens", "List API tokens and sessions (?user=NAME)",
		ByLeader, ClusterAdmin, nil, []APIToken{})
	RouteAPITokenCreate = route("POST /v1/users/{name}/tokens", "Create an API token",
		ByLeader, ClusterAdmin, APITokenRequest{}, APIToken{})
	RouteAPITokenRevoke = route("DELETE /v1/api-tokens/{id}", "Revoke an API token or a session",
		ByLeader, ClusterAdmin, nil, nil, action("revoke a token"), method("RevokeAPIToken"))
)

// Logins.
var (
	RouteLoginLinkCreate = route("POST /v1/login-links", "Create a login link; it works once",
		ByLeader, ProjectViewer, LoginLinkRequest{}, LoginLink{}, LoggedAsChange, method("LoginLink"))
	RouteSessionCreate = route("POST /v1/sessions", "Log in with a login link; the response is a session",
		ByLeader, TokenHolder, SessionRequest{}, Session{}, LogsIn, Secret)
	RouteSessionEnd = route("DELETE /v1/sessions/current", "End the caller's session; an API token stays valid",
		ByLeader, ProjectViewer, nil, nil, method("LogOut"))
	RouteLoginMethods = route("GET /v1/sessions/methods", "Get the ways to log in",
		ByMember, Public, nil, LoginMethods{})
	// It needs no API token. The error has CodeTOTPRequired if the request lacks only the TOTP code.
	RoutePasswordLogin = route("POST /v1/sessions/password", "Log in with a password",
		ByLeader, TokenHolder, PasswordLogin{}, Session{}, LogsIn, Secret, method("LogIn"))
	RouteOIDCStart = route("POST /v1/sessions/oidc/start", "Get the identity provider's login page",
		ByLeader, Public, OIDCStartRequest{}, OIDCStart{}, method("StartOIDCLogin"))
	RouteOIDCLogin = route("POST /v1/sessions/oidc", "Log in through the identity provider",
		ByLeader, TokenHolder, OIDCLogin{}, Session{}, LogsIn, Secret, method("FinishOIDCLogin"))
)

// Passwords, TOTP, the caller's own API tokens, and the identity provider.
var (
	RouteAccount = route("GET /v1/account", "Get the caller's own user and API tokens",
		ByLeader, ProjectViewer, nil, Account{}, method("Account"))
	RouteAccountPassword = route("POST /v1/account/password",
		"Change one's own password; this ends one's other sessions",
		ByLeader, ProjectViewer, PasswordChange{}, PasswordChanged{}, Secret, LoggedAsChange, method("ChangePassword"))
	RouteAccountTOTPSeed = route("POST /v1/account/totp/seed", "Generate a TOTP seed; nothing is stored",
		ByLeader, ProjectViewer, nil, TOTPSeed{}, method("NewTOTPSeed"))
	// This ends the user's other sessions.
	RouteAccountTOTP = route("POST /v1/account/totp", "Turn one's own TOTP on or off",
		ByLeader, ProjectViewer, TOTPRequest{}, nil, Secret, LoggedAsChange, method("SetTOTP"))
	RouteAccountTokenCreate = route("POST /v1/account/tokens", "Create one's own API token",
		ByLeader, ProjectViewer, APITokenRequest{}, APIToken{}, Creates, LoggedAsChange)
	RouteAccountTokenRevoke = route("DELETE /v1/account/tokens/{id}", "Revoke one's own API token or session",
		ByLeader, ProjectViewer, nil, nil, LoggedAsChange, action("revoke a token"), method("RevokeOwnToken"))
	RouteUserPassword = route("POST /v1/users/{name}/password", "Set the password of a user",
		ByLeader, ClusterAdmin, PasswordRequest{}, nil, Secret)
	// This ends the user's sessions.
	RouteUserPasswordDelete = route("DELETE /v1/users/{name}/password", "Remove the password and TOTP of a user",
		ByLeader, ClusterAdmin, nil, nil, method("RemovePassword"))
	// This ends the user's sessions.
	RouteUserTOTPDelete = route("DELETE /v1/users/{name}/totp", "Turn off TOTP for a user",
		ByLeader, ClusterAdmin, nil, nil, method("RemoveTOTP"))
	// The error has CodeNotFound if there is none.
	RouteOIDC = route("GET /v1/oidc", "Get the identity provider",
		ByLeader, ClusterAdmin, nil, OIDC{}, method("OIDC"))
	RouteOIDCSet = route("PUT /v1/oidc", "Add or change the identity provider",
		ByLeader, ClusterAdmin, OIDCRequest{}, OIDC{}, Secret, method("SetOIDC"))
	RouteOIDCDelete = route("DELETE /v1/oidc", "Remove the identity provider; this deletes its users",
		ByLeader, ClusterAdmin, nil, nil, method("RemoveOIDC"))
	RouteOIDCGroupSet = route("PUT /v1/oidc/groups/{name}", "Map a group of the identity provider",
		ByLeader, ClusterAdmin, GroupRequest{}, OIDC{}, method("MapGroup"))
	RouteOIDCGroupDelete = route("DELETE /v1/oidc/groups/{name}",
		"Remove the mapping of a group; this deletes the users who then have no role",
		ByLeader, ClusterAdmin, nil, nil, method("UnmapGroup"))
)

// Hosts.
var (
	// They are sorted by name.
	RouteHosts = route("GET /v1/hosts", "List hosts",
		ByLeader, ClusterViewer, nil, []Host{}, method("Hosts"))
	RouteHostState = route("PUT /v1/hosts/{host}/state", "Cordon or activate a host",
		ByLeader, ClusterOperator, HostStateRequest{}, Host{}, action("change the state of a host"))
	RouteHostSet = route("PATCH /v1/hosts/{host}", "Change the settings of a host",
		ByLeader, ClusterAdmin, HostSetRequest{}, Host{}, method("SetHost"))
	RouteHostPower = route("POST /v1/hosts/{host}/power", "Power a host off or on",
		ByLeader, ClusterAdmin, PowerRequest{}, Host{})
	RouteHostRemove = route("DELETE /v1/hosts/{host}", "Remove a dead host and its containers",
		ByLeader, ClusterAdmin, nil, RemovedHost{}, method("RemoveHost"))
	RouteHostRemovePreview = route("GET /v1/hosts/{host}/loss", "List what removing a host would delete",
		ByLeader, ClusterViewer, nil, RemovedHost{}, method("PreviewRemoveHost"))
	RouteReconnect = route("POST /v1/reconnect", "Exchange addresses with the host at an address",
		ByMember, ClusterAdmin, ReconnectRequest{}, ReconnectReply{})
	RouteWhatIf = route("GET /v1/hosts/{host}/whatif", "Predict the effect of losing a host",
		ByLeader, ClusterViewer, nil, WhatIfReply{}, method("WhatIf"))
)

// Plans and operations.
var (
	// With DryRun, the response is only the plan.
	RouteDrain = route("POST /v1/hosts/{host}/drain", "Migrate all containers off a host",
		ByLeader, ClusterOperator, PlanRequest{}, Operation{}, method("Drain"))
	// With DryRun, the response is only the plan.
	RouteLeave = route("POST /v1/hosts/{host}/leave", "Drain a host and remove it from the cluster",
		ByLeader, ClusterAdmin, PlanRequest{}, Operation{}, method("Leave"))
	// With DryRun, the response is only the plan.
	RouteConsolidate = route("POST /v1/consolidate", "Pack containers onto fewer hosts",
		ByLeader, ClusterOperator, PlanRequest{}, Operation{}, method("Consolidate"))
	// It can take seconds in a large cluster.
	RouteSavings = route("GET /v1/savings", "Predict what reserving by demand would save",
		ByLeader, ClusterViewer, nil, Savings{}, method("Savings"))
	// With DryRun, the response is only the plan.
	RouteRebalance = route("POST /v1/rebalance", "Even out the load of the hosts",
		ByLeader, ClusterOperator, PlanRequest{}, Operation{}, method("Rebalance"))
	// It drains each host in turn, runs a hook on it and refills it.
	RouteMaintain = route("POST /v1/maintain", "Start rolling maintenance",
		ByLeader, ClusterAdmin, PlanRequest{}, Operation{}, method("Maintain"))
	RoutePlanAction = route("POST /v1/plans/{id}/{action}", "Approve, reject, pause, resume or stop a plan",
		ByLeader, ClusterOperator, nil, Operation{}, method("ActOnPlan"))
	// They are sorted by start time.
	RouteOperations = route("GET /v1/operations", "List operations",
		ByLeader, ProjectViewer, nil, []Operation{}, method("Operations"))
	RouteOperation = route("GET /v1/operations/{id}", "Get an operation (?wait=SECONDS, ?progress=1)",
		ByLeader, ProjectViewer, nil, Operation{})
	RouteOperationLog = route("GET /v1/operations/{id}/log", "Get the CRIU logs of a failed migration",
		ByLeader, ClusterOperator, nil, MediaText)
	// The running migrations of a plan finish. The ID may name a container; the result is then zero for a suspend or a
	// sleep.
	RouteOperationStop = route("POST /v1/operations/{id}/stop",
		"Stop an operation before its commit; ?now=1 also stops the migrations of a plan",
		ByLeader, ClusterOperator, nil, Operation{}, action("stop an operation"), method("StopOperation"))
)

// Containers.
var (
	RoutePlace = route("POST /v1/place", "Explain where a container would be placed",
		ByLeader, ClusterViewer, CreateRequest{}, PlaceReply{}, method("Place"))
	RouteCapacity = route("POST /v1/capacity", "Count how many more such containers fit",
		ByLeader, ClusterViewer, CreateRequest{}, CapacityReply{}, method("Capacity"))
	RouteContainerSettings = route("GET /v1/container-settings", "List the settings that a container can have",
		ByMember, ProjectViewer, nil, []Setting{})
	// They are sorted by CTID.
	RouteContainers = route("GET /v1/containers", "List containers",
		ByLeader, ProjectViewer, nil, []Container{}, method("Containers"))
	RouteList = route("GET /v1/list", "List container summaries",
		ByLeader, ProjectViewer, nil, []ContainerSummary{}, method("List"))
	// The error is the one that a step would cause after other steps.
	RouteDryRun = route("POST /v1/dry-run", "Check whether a creation would succeed, and change nothing",
		ByLeader, ProjectOperator, DryRunRequest{}, nil, LoggedAsRead, method("DryRun"))
	// It also starts the container if Start is set. The response follows the commit, and does not wait for the start.
	RouteCreate = route("POST /v1/containers", "Create a container",
		ByLeader, ProjectOperator, CreateRequest{}, Container{}, Creates, Idempotent, method("Create"))
	// The response follows the commit.
	RouteCreateMany = route("POST /v1/batch", "Create several containers; all are created or none",
		ByLeader, ProjectOperator, CreateManyRequest{}, []Created{}, Creates, Idempotent, method("CreateMany"))
	RouteImport = route("POST /v1/imports",
		"Create a stopped container without files; the template is imported-systemd, imported-sysv or imported",
		ByLeader, ProjectOperator, CreateRequest{}, Container{}, Idempotent, method("BeginImport"))
	RouteContainer = route("GET /v1/containers/{ct}", "Get a container (?dropped=1)",
		ByLeader, ProjectViewer, nil, Container{}, method("Container"))
	RouteSettingTexts = route("GET /v1/containers/{ct}/settings", "Get the settings of a container in their text form",
		ByLeader, ProjectViewer, nil, []SettingText{})
	RouteSet = route("PATCH /v1/containers/{ct}", "Change a container",
		ByLeader, ProjectOperator, SetRequest{}, Container{}, method("Set"))
	RouteDestroy = route("DELETE /v1/containers/{ct}", "Destroy a container (?force=1, ?now=1)",
		ByLeader, ProjectOperator, nil, nil)
	// The response waits for the outcome.
	RouteAction = route("POST /v1/containers/{ct}/{action}",
		"Start, stop, restart, suspend, resume or destroy a container, or put it to sleep",
		ByLeader, ProjectUser, ActionRequest{}, Container{}, method("Action"))
	RouteMigrate = route("POST /v1/containers/{ct}/migrate",
		"Migrate a container; with check_only, return the preflight result",
		ByLeader, ClusterOperator, MigrateRequest{}, Operation{})
	RouteClone = route("POST /v1/containers/{ct}/clone", "Clone a container; the response is the clone",
		ByLeader, ProjectOperator, CloneRequest{}, Container{}, Creates, Idempotent, RunsTask, method("Clone"))
	RouteClones = route("POST /v1/containers/{ct}/clones", "Make several clones of a container",
		ByLeader, ProjectOperator, ClonesRequest{}, []Created{}, Creates, Idempotent, method("Clones"))
	RouteTemplateOf = route("GET /v1/containers/{ct}/template", "Get a container's template, also without a name",
		ByLeader, ProjectViewer, nil, Template{}, method("TemplateOf"))
	RouteTemplateCreate = route("POST /v1/containers/{ct}/template", "Make a template of a container's files",
		ByMember, ProjectOperator, TemplateCreateRequest{}, Template{}, method("CreateTemplate"))
	// The response waits until the container has reached its desired state there.
	RouteFailover = route("POST /v1/containers/{ct}/failover", "Fail a container over to its standby",
		ByLeader, ClusterOperator, FailoverRequest{}, Container{}, method("Failover"))
	RouteReinstall = route("POST /v1/containers/{ct}/reinstall", "Reinstall a container from a template",
		ByLeader, ProjectOperator, ReinstallRequest{}, Container{}, RunsTask, Enters, method("Reinstall"))
	RouteScript = route("PUT /v1/containers/{ct}/scripts/{when}", "Set an action script; empty text deletes it",
		ByLeader, RootOnly, cluster.Script{}, Container{}, Secret, method("SetScript"))
	RouteSnapshotCreate = route("POST /v1/containers/{ct}/snapshots", "Create a snapshot",
		ByLeader, ProjectOperator, SnapshotRequest{}, Container{}, Creates, Idempotent, RunsTask, method("Snapshot"))
	RouteSnapshotSwitch = route("POST /v1/containers/{ct}/snapshots/{name}/switch", "Restore a snapshot",
		ByLeader, ProjectUser, SwitchRequest{}, Container{}, RunsTask, Enters, method("SwitchSnapshot"))
	RouteSnapshotDelete = route("DELETE /v1/containers/{ct}/snapshots/{name}", "Delete a snapshot",
		ByLeader, ProjectOperator, nil, Container{}, RunsTask, method("DeleteSnapshot"))
	RouteSnapshotSchedules = route("GET /v1/snapshot-schedules", "List snapshot schedules",
		ByLeader, ProjectViewer, nil, []Schedule{}, method("SnapshotSchedules"))
	RouteSnapshotScheduleAdd = route("POST /v1/snapshot-schedules", "Create a snapshot schedule",
		ByLeader, ClusterAdmin, ScheduleRequest{}, Schedule{}, Creates, method("AddSnapshotSchedule"))
	RouteSnapshotScheduleDelete = route("DELETE /v1/snapshot-schedules/{name}",
		"Remove a snapshot schedule; its snapshots stay",
		ByLeader, ClusterAdmin, nil, nil, method("DeleteSnapshotSchedule"))
	RouteTrash = route("GET /v1/trash", "List the containers in the trash",
		ByLeader, ProjectViewer, nil, []Container{}, method("Trash"))
	RouteTrashRestore = route("POST /v1/trash/{ct}/restore", "Restore a container from the trash",
		ByLeader, ProjectOperator, RestoreRequest{}, Container{}, method("Restore"))
)

// Processes and files in containers.
var (
	RouteExec = route("GET /v1/containers/{ct}/exec", "Run a command over a WebSocket; see Exec",
		ByMember, ProjectUser, nil, nil, LoggedAsAccess, action("run a command in a container"))
	RouteLogs = route("GET /v1/containers/{ct}/logs",
		"Get the boot log or the output of the application (?follow=1, ?tail=LINES, ?offset=BYTES, ?raw=1)",
		ByMember, ProjectViewer, nil, MediaText)
	RouteFiles = route("GET /v1/containers/{ct}/files",
		"Download files; the trailer X-Vz-Error reports a late error (?path=PATH)",
		ByMember, ProjectUser, nil, MediaTar, LoggedAsAccess)
	RouteFilesPut = route("PUT /v1/containers/{ct}/files", "Upload files (?path=PATH, ?rename=1, ?root=1)",
		ByMember, ProjectUser, MediaTar, FilesReply{}, LoggedAsAccess)
	RouteRootPut = route("PUT /v1/containers/{ct}/root",
		"Upload the root file system of a container without files; the archive may be compressed",
		ByMember, ProjectOperator, MediaTar, RootReply{})
	// The container may be running or stopped.
	RouteCustomize = route("POST /v1/containers/{ct}/inside", "Set passwords, SSH keys or the time zone",
		ByMember, ProjectUser, CustomizeRequest{}, nil, Secret, method("Customize"))
	RouteMount = route("POST /v1/containers/{ct}/mount",
		"Mount the root file system or a snapshot; the mount is on the container's host",
		ByMember, ClusterAdmin, MountRequest{}, MountReply{})
	RouteUnmount = route("POST /v1/containers/{ct}/umount", "Unmount the root file system or a snapshot",
		ByMember, ClusterAdmin, MountRequest{}, nil)
	RouteChanges = route("GET /v1/containers/{ct}/changes",
		"List the changed files of a container (?path=PATH, ?since=SNAPSHOT, ?snapshot=SNAPSHOT)",
		ByMember, ProjectUser, nil, Changes{}, LoggedAsAccess)
	RouteCapture = route("GET /v1/containers/{ct}/capture",
		"Capture the traffic of a container; a line has at, length and data (base64), or lost (?interface=NAME)",
		ByMember, ProjectUser, nil, MediaJSONLines, LoggedAsAccess)
	RouteProcesses = route("GET /v1/containers/{ct}/processes", "List the processes of a container",
		ByMember, ProjectViewer, nil, []Process{}, method("Processes"))
	RouteProcessOwner = route("GET /v1/pids/{pid}", "Find the container of a process on this host",
		ByMember, ClusterViewer, nil, ProcessOwner{})
)

// Resource usage.
var (
	// They are sorted by CTID. Containers on hosts that do not answer are omitted.
	RouteStats = route("GET /v1/stats", "Get the usage of running containers (?ct=CT, ?host=HOST)",
		ByMember, ProjectViewer, nil, []Stats{}, method("Stats"))
	RouteHostUsage = route("GET /v1/hosts/{host}/usage", "Get the total usage of a host's containers over the last day",
		ByMember, ClusterViewer, nil, UsageHistory{})
	RouteUsageHistory = route("GET /v1/containers/{ct}/usage", "Get the usage of a container over the last day",
		ByMember, ProjectViewer, nil, UsageHistory{}, method("UsageHistory"))
	RouteUsage = route("GET /v1/usage", "Get the usage records of a month (?month=MONTH)",
		ByLeader, ProjectViewer, nil, UsageReport{}, AnyProject)
	RouteUsageMonths = route("GET /v1/usage/months", "List the usage totals of each month",
		ByLeader, ProjectViewer, nil, []MonthRecord{}, AnyProject)
	RouteDisk = route("GET /v1/disk", "Get the disk usage of containers (?ct=CT)",
		ByMember, ProjectViewer, nil, []Disk{})
	RouteEvents = route("GET /v1/events",
		"List events (?ct=CT, ?since=TIME, ?type=TYPES, ?user=NAME, ?after=ID, ?before=ID, ?limit=N)",
		ByLeader, ProjectViewer, nil, EventPage{})
	RouteEventStream = route("GET /v1/events/stream",
		"Follow events; Last-Event-ID resumes (?ct=CT, ?since=TIME, ?type=TYPES, ?user=NAME, ?after=ID)",
		ByMember, ProjectViewer, nil, MediaEventStream)
	// They show its resource usage, and how often it hit each limit.
	RouteBeancounters = route("GET /v1/containers/{ct}/beans", "Get the user beancounters of a container",
		ByMember, ProjectViewer, nil, []Beancounter{}, method("Beancounters"))
	RouteFirewallDrops = route("GET /v1/containers/{ct}/firewall/drops", "Get what the firewall has dropped",
		ByMember, ProjectViewer, nil, FirewallDrops{}, method("FirewallDrops"))
)

// Monitoring. The first two paths have no version, because monitoring systems expect them there.
var (
	RouteMetrics = route("GET /metrics", "Get the Prometheus metrics of this host; it also works without a leader",
		ByMember, ClusterViewer, nil, MediaText)
	RouteHealth = route("GET /healthz", "Check that this host is healthy and has a leader; the status is 503 otherwise",
		ByStandalone, Public, nil, MediaText)
	RouteDiagnostics = route("GET /v1/hosts/{host}/diagnostics",
		"Get the log, configuration and metrics of a host's agent", ByMember, ClusterAdmin, nil, Diagnostics{})
	RouteReach = route("GET /v1/hosts/{host}/reach/{target}/{port}",
		"Connect from a host to a published TCP port or the agent of a target host",
		ByMember, ClusterAdmin, nil, Reach{})
)

// Notifications.
var (
	// They are sorted by name.
	RouteNotificationTargets = route("GET /v1/notification-targets", "List notification targets",
		ByLeader, ClusterAdmin, nil, []NotificationTarget{}, method("NotificationTargets"))
	// It sends nothing.
	RouteNotificationTargetAdd = route("POST /v1/notification-targets",
		"Add a notification target, or replace its settings",
		ByLeader, ClusterAdmin, NotificationTargetRequest{}, NotificationTarget{}, Creates, Secret,
		method("AddNotificationTarget"))
	RouteNotificationTargetDelete = route("DELETE /v1/notification-targets/{name}", "Remove a notification target",
		ByLeader, ClusterAdmin, nil, nil, method("DeleteNotificationTarget"))
	RouteNotificationTest = route("POST /v1/notification-targets/{name}/test", "Send a test notification",
		ByLeader, ClusterAdmin, NotificationTest{}, NotificationTest{}, action("test a notification target"))
	RoutePeerNotificationTest = peerRoute("POST /v1/local/notification-test", "Send a test notification from the host")
	RoutePeerNotified         = peerRoute("GET /v1/local/notified",
		"List the targets that the host has told of a lost quorum")
	RoutePeerDiskUsage = peerRoute("GET /v1/local/disk-usage",
		"Get how full the host's disk and private layers are")
)

// Templates.
var (
	// They are sorted by name.
	RouteTemplates = route("GET /v1/templates", "List templates",
		ByLeader, ProjectViewer, nil, []Template{}, method("Templates"))
	RouteTemplate = route("GET /v1/templates/{name}", "Get a template",
		ByLeader, ProjectViewer, nil, Template{}, method("Template"))
	RouteTemplatePut = route("PUT /v1/templates/{name}",
		"Upload a template; the archive may be compressed (?init=COMMAND)",
		ByMember, ProjectAdmin, MediaTar, Template{}, Paced)
	RouteTemplateBuild = route("POST /v1/templates/{name}/build",
		"Build a template from its recipe; the host needs access to a package mirror",
		ByMember, ClusterAdmin, nil, Template{})
	RouteRecipes = route("GET /v1/template-recipes", "List the templates that the host can build",
		ByMember, ClusterAdmin, nil, []Recipe{})
	// No container may use it.
	RouteTemplateDelete = route("DELETE /v1/templates/{name}", "Delete a template",
		ByLeader, ProjectAdmin, nil, nil, method("DeleteTemplate"))
	RouteTemplateGC = route("POST /v1/templates/gc", "Delete unused template copies on all hosts",
		ByMember, ClusterOperator, CollectRequest{}, CollectResult{}, method("TemplateGC"))
)

// Projects.
var (
	// They are sorted by name.
	RouteProjects = route("GET /v1/projects", "List projects",
		ByLeader, ProjectViewer, nil, []Project{}, method("Projects"))
	RouteProjectCreate = route("POST /v1/projects", "Create a project",
		ByLeader, ClusterAdmin, ProjectRequest{}, Project{}, Creates, AnyProject, method("CreateProject"))
	RouteProject = route("GET /v1/projects/{name}", "Get a project with its usage",
		ByLeader, ProjectViewer, nil, Project{}, method("Project"))
	RouteProjectSet = route("PATCH /v1/projects/{name}", "Change a project's quotas and rules",
		ByLeader, ClusterAdmin, QuotaRequest{}, Project{}, method("SetProject"))
	RouteProjectSuspend = route("POST /v1/projects/{name}/suspend",
		"Stop a project's containers and lock its users out", ByLeader, ClusterAdmin, SuspendRequest{}, Project{})
	// The response waits for the containers to start. Notes name those that did not.
	RouteProjectResume = route("POST /v1/projects/{name}/resume", "Undo the suspension of a project",
		ByLeader, ClusterAdmin, nil, Project{}, method("ResumeProject"))
	RouteChangeProject = route("POST /v1/containers/{ct}/project", "Move a stopped container to another project",
		ByLeader, ClusterAdmin, ChangeProjectRequest{}, Container{}, method("ChangeProject"))
	RouteProjectDelete = route("DELETE /v1/projects/{name}", "Delete a project; it must have no objects and no users",
		ByLeader, ClusterAdmin, nil, nil, method("DeleteProject"))
)

// Storage pools, volumes, networks and orphans.
var (
	// The pool local is the first, and the others are sorted by name.
	RouteStoragePools = route("GET /v1/storage-pools", "List storage pools",
		ByLeader, ProjectViewer, nil, []StoragePool{}, method("StoragePools"))
	RouteStoragePoolCreate = route("POST /v1/storage-pools", "Create a storage pool, or add hosts to it",
		ByLeader, ClusterAdmin, StoragePoolRequest{}, StoragePool{}, Creates, method("CreateStoragePool"))
	RouteStoragePoolDelete = route("DELETE /v1/storage-pools/{name}", "Remove a storage pool (?host=HOST, ?force=1)",
		ByLeader, ClusterAdmin, nil, nil)
	// They are sorted by name.
	RouteVolumes = route("GET /v1/volumes", "List volumes",
		ByLeader, ProjectViewer, nil, []Volume{}, method("Volumes"))
	RouteVolumeCreate = route("POST /v1/volumes", "Create a volume",
		ByLeader, ProjectOperator, VolumeRequest{}, Volume{}, Creates, Idempotent, method("CreateVolume"))
	// No container may use it. The files in a host directory are kept.
	RouteVolumeDelete = route("DELETE /v1/volumes/{name}", "Delete a volume",
		ByLeader, ProjectOperator, nil, nil, method("DeleteVolume"))
	RouteVolumeResize = route("POST /v1/volumes/{name}/resize", "Resize a volume",
		ByLeader, ProjectOperator, VolumeResizeRequest{}, Volume{})
	// It confirms that this container can no longer write to the volume.
	RouteVolumeRelease = route("POST /v1/volumes/{name}/release",
		"Release a volume from the container of a removed host",
		ByLeader, ClusterAdmin, nil, nil, method("ReleaseVolume"))
	// The default network is the first.
	RouteNetworks = route("GET /v1/networks", "List networks",
		ByLeader, ProjectViewer, nil, []Network{}, method("Networks"))
	// Empty fields of its pools get defaults.
	RouteNetworkCreate = route("POST /v1/networks", "Create a network",
		ByLeader, ClusterAdmin, Network{}, Network{}, Creates, Idempotent, method("CreateNetwork"))
	// No container may use it.
	RouteNetworkDelete = route("DELETE /v1/networks/{name}", "Delete a network",
		ByLeader, ClusterAdmin, nil, nil, method("DeleteNetwork"))
	// Empty fields get defaults.
	RouteNetworkAddPool = route("POST /v1/networks/{name}/pools", "Add an address pool to a network",
		ByLeader, ClusterAdmin, cluster.AddressPool{}, Network{}, method("AddPool"))
	RouteNetworkChangePool = route("PUT /v1/networks/{name}/pools", "Change an address pool of a network",
		ByLeader, ClusterAdmin, PoolChange{}, Renumbering{}, method("ChangePool"))
	RouteNetworkFloating = route("PUT /v1/networks/{name}/floating",
		"Replace or remove the floating address of a NAT network", ByLeader, ClusterAdmin, FloatingRequest{}, Network{})
	RouteOrphans = route("GET /v1/orphans", "List orphans",
		ByLeader, ClusterViewer, nil, OrphanList{}, method("Orphans"))
	// A refusal changes nothing; see state.AdoptOrphan.
	RouteOrphanAdopt = route("POST /v1/orphans/{host}/{id}/adopt", "Adopt an orphan as a container or volume",
		ByLeader, ClusterAdmin, cluster.AdoptOptions{}, Adoption{}, method("AdoptOrphan"))
	RouteOrphanRemove = route("DELETE /v1/orphans/{host}/{id}", "Delete an orphan",
		ByLeader, ClusterAdmin, nil, nil, method("RemoveOrphan"))
)

// Backups.
var (
	// They are sorted by name.
	RouteBackupTargets = route("GET /v1/backup-targets", "List backup targets",
		ByLeader, ProjectViewer, nil, []BackupTarget{}, method("Backups.Targets"))
	RouteBackupTargetAdd = route("POST /v1/backup-targets",
		"Add a backup target, or replace its credentials; only this response shows a generated password",
		ByLeader, ClusterAdmin, BackupTargetRequest{}, BackupTarget{}, Creates, Secret, method("Backups.AddTarget"))
	RouteBackupTargetDelete = route("DELETE /v1/backup-targets/{name}", "Remove a backup target; its repository stays",
		ByLeader, ClusterAdmin, nil, nil, method("Backups.DeleteTarget"))
	// They are sorted by name.
	RouteBackupSchedules = route("GET /v1/backup-schedules", "List backup schedules",
		ByLeader, ProjectViewer, nil, []BackupSchedule{}, method("Backups.Schedules"))
	RouteBackupScheduleAdd = route("POST /v1/backup-schedules", "Create a backup schedule",
		ByLeader, ClusterAdmin, BackupScheduleRequest{}, BackupSchedule{}, Creates, method("Backups.AddSchedule"))
	RouteBackupScheduleDelete = route("DELETE /v1/backup-schedules/{name}",
		"Remove a backup schedule; its backups stay",
		ByLeader, ClusterAdmin, nil, nil, method("Backups.DeleteSchedule"))
	RouteBackups = route("GET /v1/backups", "List backups, oldest first (?target=NAME, ?ct=CT)",
		ByLeader, ProjectViewer, nil, []Backup{})
	RouteBackup = route("GET /v1/backups/{id}", "Get a backup by its ID or a unique prefix (?target=NAME)",
		ByLeader, ProjectViewer, nil, Backup{})
	RouteBackupCreate = route("POST /v1/backups/create", "Start a backup of containers or of the cluster's state",
		ByLeader, ProjectOperator, BackupRequest{}, Operation{}, method("Backups.Create"))
	RouteBackupRemove = route("POST /v1/backups/remove", "Start to delete backups and free their space",
		ByLeader, ProjectAdmin, BackupRemoveRequest{}, Operation{}, method("Backups.Remove"))
	RouteBackupVerify = route("POST /v1/backups/verify", "Start a check of a repository",
		ByLeader, ClusterOperator, BackupVerifyRequest{}, Operation{}, method("Backups.Verify"))
	// When the operation is done, the container may still be starting.
	RouteBackupRestore = route("POST /v1/backups/{id}/restore", "Start to restore a container",
		ByLeader, ProjectOperator, BackupRestoreRequest{}, Operation{}, action("restore a backup"),
		method("Backups.Restore"))
	RouteBackupRestoreCluster = route("POST /v1/backups/restore-cluster",
		"Start to restore the projects, networks, users and containers of a cluster",
		ByLeader, RootOnly, ClusterRestoreRequest{}, Operation{}, method("Backups.RestoreCluster"))
	RouteBackupFiles = route("GET /v1/backups/{id}/files",
		"Download files of a backup; the trailer X-Vz-Error reports a late error (?path=PATH, ?target=NAME)",
		ByLeader, ProjectOperator, nil, MediaTar, LoggedAsAccess)
	RouteBackupExport = route("POST /v1/containers/{ct}/export",
		"Download a container as a backup file; the trailer X-Vz-Error reports a late error",
		ByLeader, ProjectOperator, nil, MediaBinary, LoggedAsAccess)
	RouteBackupImport = route("POST /v1/backups/import",
		"Restore a container from a backup file; the options are those of a restore (?options=JSON)",
		ByLeader, ProjectOperator, MediaBinary, Operation{})
)

// Between agents: the replicated state.
var (
	RoutePeerApply      = peerRoute("POST /v1/apply", "Commit a command on the leader")
	RoutePeerRead       = peerRoute("GET /v1/read/{id}", "Read a container on the leader, after a barrier")
	RoutePeerFind       = peerRoute("GET /v1/read/containers", "Find a container on the leader (?ct=CT, ?in=PROJECT)")
	RoutePeerCredential = peerRoute("GET /v1/read/api-tokens/{id}", "Read an API token and its user on the leader")
	RoutePeerLastKnown  = route("GET /v1/last-known", "Get the caller's containers from the host's replica",
		ByMember, HostCertificate, nil, nil)
	RoutePeerLeaseRead = peerRoute("POST /v1/read/leases", "Renew leases with the quorum, by a read after a barrier",
		LeaseProtocol)
	RoutePeerOwnership = peerRoute("POST /v1/read/ownership",
		"Check ownership stamps on the leader, after a barrier")
	RoutePeerUsageReport  = peerRoute("POST /v1/local/usage", "Report container usage to the leader", Tolerant)
	RoutePeerKernelReport = peerRoute("POST /v1/local/kernel", "Report kernel features to the leader", Tolerant)
	RoutePeerMembership   = route("GET /v1/membership", "Ask whether the caller was removed from the cluster",
		ByMember, HostCertificate, nil, nil)
	RoutePeerReleaseVolumes = route("POST /v1/membership",
		"Report that the containers of the removed caller have exited", ByMember, HostCertificate, nil, nil)
)

// Between agents: a host.
var (
	RoutePeerPing      = peerRoute("GET /v1/local/ping", "Check that the agent is reachable")
	RoutePeerAddresses = route("POST /v1/local/addresses", "Exchange the addresses of hosts",
		ByMember, HostCertificate, nil, nil, Tolerant)
	RoutePeerLeaseGrant = peerRoute("POST /v1/local/leases", "Renew leases with the host of their standby",
		Tolerant, LeaseProtocol)
	RoutePeerFloatingCheck = peerRoute("POST /v1/local/floating/check",
		"Check that the host can hold a new floating address")
	RoutePeerFloatingGrant = peerRoute("POST /v1/local/floating/lease",
		"Renew the lease of a floating address with its standby", Tolerant, LeaseProtocol)
	RoutePeerFloatingFlows = peerRoute("PUT /v1/local/floating/flows",
		"Send the connections of a floating address, and optionally hand it over")
	RoutePeerFenced = peerRoute("GET /v1/local/fenced", "List the containers whose lease has expired on the host",
		LeaseProtocol)
	RoutePeerCommitted       = peerRoute("GET /v1/local/committed", "Get the index of the last committed log entry")
	RoutePeerBootID          = peerRoute("GET /v1/local/boot", "Get the boot ID")
	RoutePeerDiskFull        = peerRoute("GET /v1/local/full", "Get a list with the host's name if its disk is full")
	RoutePeerPowerOff        = peerRoute("POST /v1/local/poweroff", "Power the host off")
	RoutePeerMaintenanceHook = peerRoute("POST /v1/local/turn", "Run a maintenance hook")
	RoutePeerFlows           = peerRoute("GET /v1/local/flows",
		"Count the connections through NAT that depend on the host")
	RoutePeerReleaseFlows = peerRoute("POST /v1/local/flows/release",
		"Wait for the connections through NAT, and reset the others")
	RoutePeerLostFlows  = peerRoute("POST /v1/local/flows/lost", "Find the flows that the host no longer tracks")
	RoutePeerStrayFlows = peerRoute("POST /v1/local/flows/stray", "Restore the anchors of flows that the host tracks")
	RoutePeerUnanchor   = peerRoute("POST /v1/local/flows/unanchor",
		"Stop sending flows to the host that translated them")
	RoutePeerLeave = peerRoute("POST /v1/local/leave", "Prepare the host for its removal")
	RoutePeerBlob  = peerRoute("GET /v1/blobs/{digest}", "Download a template archive, or its image (?bundle=DIGEST)",
		Paced)
	RoutePeerTemplateFetch = peerRoute("POST /v1/local/templates/{digest}/fetch", "Get a copy of a template")

	RoutePeerTemplateGC = peerRoute("POST /v1/local/templates/gc", "Delete unused template copies")
	RoutePeerUpload     = peerRoute("POST /v1/local/uploads",
		"Hold a project's turn to upload a template (?project=NAME)")
	RoutePeerStats        = peerRoute("GET /v1/local/stats", "Get the usage of the host's containers (?ct=CTID)")
	RoutePeerDisk         = peerRoute("GET /v1/local/disk", "Get the disk usage of the host's containers (?ct=CTID)")
	RoutePeerOperationLog = peerRoute("GET /v1/local/operations/{id}/log", "Get the host's CRIU logs of a migration")
	RoutePeerProgress     = peerRoute("GET /v1/local/operations/{id}/progress",
		"Get the progress of a migration from its source")
	RoutePeerBackupProgress = peerRoute("GET /v1/local/operations/{id}/backup",
		"Get the progress of a backup or restore from its host")
	RoutePeerBackupExport = peerRoute("GET /v1/local/operations/{id}/archive", "Download the backup file of an export",
		Paced)
	RoutePeerBackupImport = peerRoute("PUT /v1/local/operations/{id}/archive", "Upload the backup file of an import",
		Paced)
	RoutePeerBackupProbe = peerRoute("POST /v1/local/backup-target",
		"Check that the host reaches the repository of a backup target")
	RoutePeerRepository = peerRoute("POST /v1/local/repository",
		"Work on the repository of a backup target for a witness that leads")
	RoutePeerStorage      = peerRoute("GET /v1/local/storage-pools", "Measure and report the host's storage pools")
	RoutePeerStorageSetUp = peerRoute("POST /v1/local/storage-pools/set-up", "Mark the place of a storage pool")
	RoutePeerStorageEmpty = peerRoute("POST /v1/local/storage-pools/empty",
		"Check that a storage pool has only cached copies")
	RoutePeerStorageTearDown = peerRoute("POST /v1/local/storage-pools/tear-down", "Remove the mark of a storage pool")
	RoutePeerOrphans         = peerRoute("GET /v1/local/orphans", "List the host's orphans (?size=1)")
	RoutePeerOrphanRemove    = peerRoute("DELETE /v1/local/orphans/{id}", "Delete an orphan")
	RoutePeerOrphanAdopted   = peerRoute("POST /v1/local/orphans/{id}/adopted",
		"Wait until the data of an adopted orphan is in place")
	RoutePeerReplication = peerRoute("GET /v1/local/replication",
		"List the syncs that the host sends or receives (?ct=CTID adds recent syncs)")
	RoutePeerStandbyCopy = peerRoute("GET /v1/local/standbys/{id}/copy",
		"Get the versions of the host's standby copy of a container")
	RoutePeerProve = peerRoute("POST /v1/local/copies",
		"Get the versions of the layers and volumes that the host owns")
	RoutePeerStandby = peerRoute("GET /v1/local/standbys/{id}",
		"Upgrade the connection to a stream of syncs from the container's owner")
)

// Between agents: a container on the called host.
var (
	RoutePeerSync      = peerRoute("POST /v1/local/containers/{id}/sync", "Wait until the host has applied a change")
	RoutePeerInterrupt = peerRoute("POST /v1/local/containers/{id}/interrupt",
		"Interrupt a task, a suspend or a sleep")
	RoutePeerKill        = peerRoute("POST /v1/local/containers/{id}/kill", "Kill the container's processes")
	RoutePeerCheckChange = peerRoute("POST /v1/local/containers/{id}/check-change",
		"Check that the host could start the container with new settings")
	RoutePeerResolve = peerRoute("POST /v1/local/containers/{id}/resolve",
		"Resolve the symbolic links in paths of the container")
	RoutePeerSleep = peerRoute("POST /v1/local/containers/{id}/sleep", "Put the container to sleep")
	RoutePeerWake  = peerRoute("POST /v1/local/containers/{id}/wake",
		"Wake the container, and deliver packets to it")
	RoutePeerHoldSleep = peerRoute("POST /v1/local/containers/{id}/hold-sleep",
		"Keep the container asleep or awake for a moment")
	RoutePeerAwake      = peerRoute("GET /v1/local/containers/{id}/awake", "Say why the container does not sleep")
	RoutePeerRestorable = peerRoute("POST /v1/local/containers/{id}/restorable",
		"Check that saved memory fits the RAM limit")
	RoutePeerPreflight  = peerRoute("POST /v1/local/containers/{id}/check", "Run the migration preflight (?to=HOST)")
	RoutePeerSourceInfo = peerRoute("GET /v1/local/containers/{id}/offer",
		"Get what a migration target must know (?live=1)")
	RoutePeerCheckTarget = peerRoute("POST /v1/local/containers/{id}/fit", "List what blocks a migration to this host",
		Tolerant)
	RoutePeerSurvey = peerRoute("GET /v1/local/survey", "Get the files that migrations from this host would send")
	RoutePeerCopies = peerRoute("GET /v1/local/survey/copies", "Describe the copies of the caller's containers")
	RoutePeerProbe  = peerRoute("POST /v1/local/survey/links/{host}",
		"Measure the speed of migrations to another host")
	RoutePeerUsageTrack = peerRoute("GET /v1/local/containers/{id}/track",
		"Get the usage samples, also shortly after a migration")
	RoutePeerStandbyTrack   = peerRoute("PUT /v1/local/containers/{id}/track", "Keep the usage samples for a failover")
	RoutePeerUsageHistory   = onOwner(RouteUsageHistory, "Get the usage over the last day")
	RoutePeerFirewall       = onOwner(RouteFirewallDrops, "Get what the firewall has dropped")
	RoutePeerBeancounters   = onOwner(RouteBeancounters, "Get the user beancounters")
	RoutePeerExec           = onOwner(RouteExec, "Run a command over a WebSocket", Enters, NeedsEnabled)
	RoutePeerLogs           = onOwner(RouteLogs, "Get the boot log")
	RoutePeerTemplateCreate = onOwner(RouteTemplateCreate, "Make a template of a container's files",
		Enters, NeedsEnabled, Paced)
	RoutePeerSnapshotImage = peerRoute("GET /v1/local/containers/{id}/snapshot-image",
		"Download an image of a snapshot (?image=PATH)", Paced)
	RoutePeerSnapshotMemory = peerRoute("GET /v1/local/containers/{id}/snapshot-memory",
		"Download the memory of a snapshot (?snapshot=NAME)", Paced)
	RoutePeerFiles     = onOwner(RouteFiles, "Download files", Enters, Paced)
	RoutePeerFilesPut  = onOwner(RouteFilesPut, "Upload files", Enters, NeedsEnabled, Paced)
	RoutePeerRootPut   = onOwner(RouteRootPut, "Upload a root file system", Enters, NeedsEnabled, Paced)
	RoutePeerCustomize = onOwner(RouteCustomize, "Set passwords, SSH keys or the time zone", Enters, NeedsEnabled)
	RoutePeerChanges   = onOwner(RouteChanges, "List changed files", Enters)
	RoutePeerCapture   = onOwner(RouteCapture, "Capture the traffic", Enters)
	RoutePeerProcesses = onOwner(RouteProcesses, "List processes")
	RoutePeerMount     = onOwner(RouteMount, "Mount the root file system or a snapshot")
	RoutePeerUnmount   = onOwner(RouteUnmount, "Unmount the root file system or a snapshot")
)
