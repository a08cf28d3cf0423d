package main

import (
	"fmt"
	"slices"
	"strings"
)

// The values of -tier.
const (
	firstTier = "first" // make test
	restTier  = "rest"  // make test-rest
	extraTier = "extra" // make test-extra, which .ci/run leaves out
	allTiers  = "all"
)

const endToEndDir = "agent/e2e"

// mainEndToEnd lists the end-to-end tests of the first tier. They need no template but BusyBox and Debian 12.
var mainEndToEnd = []string{
	"TestJoin", "TestFirstRunWithNAT", "TestPlacement", "TestContainerLifecycle", "TestExec", "TestSystemd",
	"TestContainersOutliveTheAgent", "TestLeaderIsKilled", "TestNothingIsInheritedFromTheAgent",

	"TestRedisMigratesWithClientConnected", "TestConnectionAndOpenFilesMigrate", "TestMemoryMigrates",
	"TestOfflineMigration", "TestMigrateReports", "TestMigrationNeedsCapacity", "TestCrashOnEachSideOfTheCommit",

	"TestCordonedHostTakesNothingNew", "TestDrain", "TestConsolidate", "TestHAFailover", "TestSleep",
	"TestSharedStorage", "TestShortWalk",
}

// extraEndToEnd lists the end-to-end tests of the third tier. Each takes more than 20 seconds on two cores.
var extraEndToEnd = []string{
	"TestDashboard", "TestFromOneContainerToMany", "TestFeatures", "TestDoctorLive", "TestBackupDrill",

	// Further guests and states in a migration
	"TestTemplatesBuild", "TestNewerSystemdSurvivesMigration", "TestWorkloads", "TestProcessStateIsRefused",
	"TestSessionsMigrate", "TestForkedWorkersKeepSharingOrAreRefused", "TestNoRequestFails", "TestStagedMemory",
	"TestMigrationKeepsACLsAndHoles", "TestDeletedFilesSurviveEveryRestore", "TestRenamedDirectories",
	"TestWaitsDoNotEndEarly", "TestContainersMoveBetweenWaysOfIdmapping", "TestCPUClasses",
	"TestEveryPageSurvivesMigrations", "TestMigrationThroughRouter", "TestFlowsThroughNAT",

	// Further faults
	"TestPlansOutliveTheirLeaders", "TestRestoredAgainAfterTheCommit", "TestAgentsAreKilledDuringMigration",
	"TestAFailedCheckpointIsRemembered", "TestPartition", "TestFullDisk", "TestEveryNetworkObjectIsRepaired",
	"TestFaultsOfSharedStorage", "TestSavedMemoryOnSharedStorage", "TestSharedStorageWithoutAStandby",
	"TestRemediesForALostVoter", "TestDrainOfTheOnlyVoterWithAFullDisk",
	"TestShutdownEndsAMigrationAndRefusesTheNext", "TestLateHostDirectoryCostsASleeperNoMemory",
	"TestShutdownKeepsTheMemoryOfASwitch", "TestOldCopyIsDeletedFromAFullDisk",
	"TestStoragePoolFreesAFullDataDirectory", "TestRemediesForADiskWithoutInodes",
}

// extra lists the other tests of the third tier.
var extra = []testID{
	{"agent/crossing", "TestRestoreInPlaceDuringEveryOperation"},
	{"agent/crossing", "TestTemplateCreationDuringEveryOperation"},
	{"agent/crossing", "TestShutdownDuringATaskWithoutAQuorum"},
	{"agent/e2e/vm", "TestSQLiteMigrates"},
}

// deferred lists tests that run in the second tier, and without the race detector.
var deferred = []testID{
	// They need what only make machines installs or enables.
	{"agent/metrics", "TestAlertRules"},
	{"cmd/vzcluster", "TestCompletionInShells"},
	{"cmd/vzcluster", "TestManPagesFormatWithoutWarnings"},
	{"cmd/vzcluster/packaging", "TestRepository"},
	{"runtime/engine", "TestLazyMemory"},
	{"runtime/files/restic", "TestS3"},
	{"runtime/network/nameserver", "TestSameAnswersAsNSD"},

	// They keep a core busy for a long time.
	{"cluster/state", "TestCreationCostIsConstant"},
	{"cluster/state", "TestDrawnCommandsReachTheInterestingStates"},
	{"cmd/vzcluster", "TestEverySetting"},
	{"cmd/vzcluster/packaging", "TestContents"},
	{"runtime/engine", "TestStatesThatWouldFailInCRIUAreRefused"},
	{"runtime/engine", "TestDatabaseInMemoryKeepsItsIdentityOrIsNotResumed"},
	{"runtime/engine", "TestDumpAvoidsCostlyCalls"},
	{"runtime/engine", "TestDumpLeavesSIGTRAPIgnored"},
	{"runtime/engine", "TestFamiliesAreKept"},
	{"runtime/engine", "TestChangedLoopbackOfASandboxIsKept"},
	{"runtime/engine", "TestNestedNamespacesAreKept"},
	{"runtime/engine", "TestNestedNetworksAreKept"},
	{"runtime/engine", "TestNestedOverlayIsKept"},
	{"runtime/engine", "TestRuntimeGetsTheNewStartTime"},
	{"runtime/engine", "TestOmittedMemory"},
	{"runtime/engine", "TestSuspendLeavesOutZeroPagesAndCompresses"},
	{"runtime/engine", "TestOwnMountsAtExternalPathsAreKept"},
	{"runtime/engine", "TestStatesOfCommonServicesAreKept"},
	{"runtime/engine", "TestStatesThatPlainCRIULosesAreKept"},
	{"runtime/engine", "TestStatesOfSocketsAreKept"},
	{"runtime/engine", "TestStatesOfSocketsThatWouldBeLostAreRefused"},

	// They mostly wait, in the package that takes longest.
	{"runtime/engine", "TestExitReason"},
	{"runtime/engine", "TestFreezeWaitsForTheChildOfVfork"},
	{"runtime/engine", "TestMountedSocketsStayReachable"},
	{"runtime/engine", "TestSandboxesAreKept"},
	{"runtime/engine", "TestSettingsThatTheHostCannotApply"},
	{"runtime/engine", "TestSocketBuffersAreLimitedOnCgroupV1"},

	// They run hundreds of operations on whole agents.
	{"agent/crossing", "TestEveryPair"},
	{"agent/crossing", "TestShutdownDuringEveryOperation"},
	{"agent/crossing", "TestEveryActivityDuringAnImport"},
	{"agent/crossing", "TestEveryActivityDuringATemplateCreation"},
	{"agent/crossing", "TestEveryActivityDuringASuspend"},
	{"agent/crossing", "TestEveryActivityDuringARestoreInPlace"},
	{"agent/crossing", "TestRestoreInPlaceMeetsEveryDisturbance"},
	{"agent/crossing", "TestEveryOperationOutlastsEveryDisturbance"},

	// They copy and compare large images.
	{"runtime/disk/storage", "TestEqualTagsMeanEqualBytesAfterDiscards"},
	{"runtime/disk/storage", "TestDoubtfulCopyIsCompared"},
	{"runtime/disk/storage", "TestDamageBelowTheFileSystemIsRepaired"},
	{"runtime/disk/storage", "TestCopiesAreExactUnderLoad"},
	{"runtime/disk/storage", "TestAbortedAndDivergedCopiesGetOnlyTheDifferences"},
	{"runtime/disk/storage", "TestHostWithACopyGetsOnlyTheChanges"},
	{"runtime/disk/standby", "TestMapHoldsAfterACrashAtEveryStep"},

	// They change the address of a member. hashicorp/raft 1.8.0 then rewrites the member's record, while
	// updateLastAppended in its replication.go reads the unchanged ID without the lock. The detector reports that.
	{"agent", "TestAddressesChange"},
	{"agent", "TestHostReturnsToNewHosts"},
	{"agent/worker/reconcile", "TestBootWithoutLeaderAsksOtherHosts"},
	{"cluster/raftstore", "TestMembers"},

	// A fake clock orders the accesses to their model, which the race detector cannot see. The first is slow too.
	{"migrate", "TestSimulation"},
	{"migrate", "TestSimulationReplays"},
}

// startFirst lists the packages that take longest. They mostly wait, so the others can run meanwhile.
var startFirst = []string{"runtime/engine", "runtime/network", "agent/e2e/vm"}

// stage is one run of go test.
type stage struct {
	title, tier    string
	packagesAtOnce int
	race           bool
	tests          []test
}

// plan returns the stages of a tier, in order. Each test belongs to exactly one stage of one tier.
func plan(tests []test, tier string, race bool) ([]stage, error) {
	if tiers := []string{firstTier, restTier, extraTier, allTiers}; !slices.Contains(tiers, tier) {
		return nil, fmt.Errorf("there is no tier %q; use one of %s", tier, strings.Join(tiers, ", "))
	}

	// The end-to-end tests run alone: their labs use the same user IDs and device numbers as the tests of adapters.
	units := stage{title: "unit tests and adapters", tier: firstTier, packagesAtOnce: 5}
	raced := stage{title: "unit tests with the race detector", tier: firstTier, packagesAtOnce: 3, race: true}
	mainLabs := stage{title: "main end-to-end tests", tier: firstTier, packagesAtOnce: 1}
	agents := stage{title: "clusters in one process", tier: restTier, packagesAtOnce: 2, race: race}
	slow := stage{title: "QEMU machines and slow tests", tier: restTier, packagesAtOnce: 2}
	otherLabs := stage{title: "other end-to-end tests", tier: restTier, packagesAtOnce: 1}
	extras := stage{title: "slowest end-to-end tests", tier: extraTier, packagesAtOnce: 1}

	for _, t := range tests {
		canRace := t.concurrent && !t.root
		s := &units
		switch {
		case t.dir == endToEndDir && slices.Contains(mainEndToEnd, t.name):
			s = &mainLabs
		case t.dir == endToEndDir && slices.Contains(extraEndToEnd, t.name), slices.Contains(extra, t.testID):
			s = &extras
		case t.dir == endToEndDir:
			s = &otherLabs
		case strings.HasPrefix(t.dir, endToEndDir+"/"), slices.Contains(deferred, t.testID):
			s = &slow
		case t.agents:
			s = &agents
		case race && canRace:
			s = &raced
		}
		s.tests = append(s.tests, t)
	}

	return slices.DeleteFunc([]stage{units, raced, mainLabs, agents, slow, otherLabs, extras}, func(s stage) bool {
		wanted := tier == allTiers || tier == s.tier
		return !wanted || len(s.tests) == 0
	}), nil
}

// checkTables returns an error if a table names a test that does not exist, as after a rename.
func checkTables(tests []test) error {
	listed := slices.Concat(deferred, extra, notInMachines, []testID{walkInMachines})
	for _, name := range slices.Concat(mainEndToEnd, extraEndToEnd) {
		listed = append(listed, testID{endToEndDir, name})
	}
	for _, id := range listed {
		if !slices.ContainsFunc(tests, id.covers) {
			return fmt.Errorf("%s has no test %s; correct the name in cmd/vztest", id.dir, id.name)
		}
	}
	return nil
}

// dirs returns the packages of the stage in the order in which they should start.
func (s stage) dirs() []string {
	dirs := slices.DeleteFunc(slices.Clone(startFirst), func(dir string) bool { return s.names(dir) == nil })
	for _, t := range s.tests {
		if !slices.Contains(dirs, t.dir) {
			dirs = append(dirs, t.dir)
		}
	}
	return dirs
}

// names returns the stage's tests in one package.
func (s stage) names(dir string) (names []string) {
	for _, t := range s.tests {
		if t.dir == dir {
			names = append(names, t.name)
		}
	}
	return names
}
