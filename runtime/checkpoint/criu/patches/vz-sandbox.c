/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * Restores the namespaces of services with ProtectHostname, PrivateIPC and PrivateNetwork, and their mounts.
 *
 * Init creates all of them, and each process joins its own, because the members of a namespace need not be related.
 * The agent has checked that such an IPC namespace has no objects, and such a network namespace only its loopback.
 */
#include <net/if.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "util.h" /* first, because the others need its types */

#include "fdstore.h"
#include "filesystems.h"
#include "ipc_ns.h"
#include "mount.h"
#include "namespaces.h"
#include "net.h"
#include "pstree.h"
#include "uts_ns.h"
#include "vz-sandbox.h"

#include "images/mnt.pb-c.h"

/* Returns the namespace of a process, or NULL if that is the one of init. */
static struct ns_id *own_namespace(struct pstree_item *item, struct ns_desc *kind)
{
	unsigned int id = item->ids->net_ns_id;
	struct ns_id *ns;

	if (kind == &uts_ns_desc)
		id = item->ids->uts_ns_id;
	if (kind == &ipc_ns_desc)
		id = item->ids->ipc_ns_id;
	ns = lookup_ns_by_id(id, kind);
	return ns && ns->type == NS_OTHER ? ns : NULL;
}

static int enter(struct ns_id *ns, int *previous)
{
	int fd, ret;

	fd = fdstore_get(ns->nd == &net_ns_desc ? ns->net.nsfd_id : ns->vz_fd_id);
	if (fd < 0)
		return -1;
	ret = switch_ns_by_fd(fd, ns->nd, previous);
	close(fd);
	return ret;
}

int vz_sandbox_start_loopback(void)
{
	struct ifreq request = { .ifr_name = "lo", .ifr_flags = IFF_UP };
	int sk, ret = -1;

	sk = socket(AF_INET, SOCK_DGRAM, 0);
	if (sk >= 0)
		ret = ioctl(sk, SIOCSIFFLAGS, &request);
	if (ret)
		pr_perror("Can't set the loopback interface up");
	close_safe(&sk);
	return ret;
}

static int fill(struct ns_desc *kind, unsigned int id)
{
	if (kind == &net_ns_desc)
		return vz_sandbox_start_loopback();
	if (id == VZ_UNUSED_ID)
		return 0;
	return kind == &uts_ns_desc ? prepare_utsns(id) : prepare_ipc_ns(id);
}

/* Returns a descriptor of a new namespace with the saved state of id. The caller stays in its own. */
static int create(struct ns_desc *kind, unsigned int id)
{
	int previous, fd = -1;

	previous = open_proc(PROC_SELF, "ns/%s", kind->str);
	if (previous < 0)
		return -1;
	if (unshare(kind->cflag))
		pr_perror("Can't create a %s namespace", kind->str);
	else if (!fill(kind, id))
		fd = open_proc(PROC_SELF, "ns/%s", kind->str);
	if (restore_ns(previous, kind))
		close_safe(&fd);
	return fd;
}

int vz_sandbox_open_unused(unsigned int kind)
{
	return create(kind == CLONE_NEWNET ? &net_ns_desc : &ipc_ns_desc, VZ_UNUSED_ID);
}

int vz_sandbox_add(struct pstree_item *item)
{
	if (item->ids->has_uts_ns_id && rst_add_ns_id(item->ids->uts_ns_id, item, &uts_ns_desc))
		return -1;
	if (item->ids->has_ipc_ns_id && rst_add_ns_id(item->ids->ipc_ns_id, item, &ipc_ns_desc))
		return -1;
	return 0;
}

int vz_sandbox_create(void)
{
	struct ns_id *ns;
	int fd;

	for (ns = ns_ids; ns; ns = ns->next) {
		if (ns->type != NS_OTHER || !(ns->nd->cflag & (CLONE_NEWUTS | CLONE_NEWIPC)))
			continue;
		fd = create(ns->nd, ns->id);
		if (fd < 0)
			return -1;
		ns->vz_fd_id = fdstore_add(fd);
		close(fd);
		if (ns->vz_fd_id < 0)
			return -1;
	}
	return 0;
}

int vz_sandbox_join(struct pstree_item *item)
{
	struct ns_id *uts = own_namespace(item, &uts_ns_desc);
	struct ns_id *ipc = own_namespace(item, &ipc_ns_desc);

	if (uts && enter(uts, NULL))
		return -1;
	return ipc ? enter(ipc, NULL) : 0;
}

/*
 * Returns the namespace that a mount shows, or NULL for that of init. Each namespace has one superblock, but the kernel
 * does not tell which. One that init lacks belongs to the processes that have mounted it.
 */
static struct ns_id *shown_namespace(struct mount_info *mi, struct ns_desc *kind)
{
	struct pstree_item *item;
	struct mount_info *other;

	for (other = mntinfo; other; other = other->next) {
		if (other->s_dev == mi->s_dev && other->nsid && other->nsid->type == NS_ROOT)
			return NULL;
	}
	for_each_pstree_item(item) {
		if (item->ids && item->ids->mnt_ns_id == mi->nsid->id && own_namespace(item, kind))
			return own_namespace(item, kind);
	}
	return NULL;
}

int vz_sandbox_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags)
{
	struct ns_desc *kind = mi->fstype->code == FSTYPE__SYSFS ? &net_ns_desc : &ipc_ns_desc;
	struct ns_id *ns = shown_namespace(mi, kind);
	int previous, ret;

	if (!ns)
		return do_simple_mount(mi, source, type, flags);
	if (enter(ns, &previous))
		return -1;
	ret = do_simple_mount(mi, source, type, flags);
	return restore_ns(previous, kind) ? -1 : ret;
}
