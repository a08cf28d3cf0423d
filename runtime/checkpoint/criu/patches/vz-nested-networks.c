/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Keeps the mounts of network namespaces, and lets the agent fill further network namespaces before they get sockets.
 */
#include <stdio.h>
#include <unistd.h>

#include "util.h" /* first, because the others need its types */

#include "action-scripts.h"
#include "common/list.h"
#include "cr-service.h"
#include "external.h"
#include "fdstore.h"
#include "linux/mount.h"
#include "mount.h"
#include "mount-v2.h"
#include "namespaces.h"
#include "net.h"
#include "pstree.h"
#include "servicefd.h"
#include "vz-nested-networks.h"

/* All namespaces share one superblock. With its ID as the options, each looks like a file system of its own. */
int vz_networks_parse_mount(struct mount_info *mi)
{
	struct ns_id *ns = NULL;
	unsigned int kid;

	if (!mi->nsid || mi->nsid->type == NS_CRIU)
		return 0;
	if (sscanf(mi->root, "net:[%u]", &kid) == 1)
		ns = lookup_ns_by_kid(kid, &net_ns_desc);
	if (!ns) {
		pr_err("No process runs in the namespace on %s; try again when no nested container starts or stops\n",
		       mi->ns_mountpoint + 1);
		return -1;
	}
	strcpy(mi->root, "/");
	xfree(mi->options);
	mi->options = xsprintf("%u", ns->id);
	return mi->options ? 0 : -1;
}

static int open_namespace(unsigned int id)
{
	struct ns_id *ns = lookup_ns_by_id(id, &net_ns_desc);

	return ns ? fdstore_get(ns->net.nsfd_id) : -1;
}

int vz_networks_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags)
{
	cleanup_close int ns = open_namespace(atoi(mi->options));
	cleanup_close int tree = sys_open_tree(ns, "", AT_EMPTY_PATH | OPEN_TREE_CLONE);

	if (tree < 0)
		return -1;
	return sys_move_mount(tree, "", AT_FDCWD, service_mountpoint(mi), MOVE_MOUNT_F_EMPTY_PATH);
}

int vz_networks_pass(void)
{
	struct pstree_item *item;

	for_each_pstree_item(item) {
		cleanup_close int ns = -1;
		char name[32];

		if (!item->ids || item->ids->net_ns_id == root_item->ids->net_ns_id)
			continue;
		snprintf(name, sizeof(name), "network[%d]", vpid(item));
		if (!external_lookup_id(name))
			continue;
		ns = open_namespace(item->ids->net_ns_id);
		if (ns < 0 || send_criu_rpc_script(ACT_MAX, name, get_service_fd(RPC_SK_OFF), ns))
			return -1;
	}
	return 0;
}
