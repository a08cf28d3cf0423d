/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* Is included in cgroup.c. */

/*
 * CRIU compares the cgroups of a thread with the known sets before it has given them the prefix of the cgroup namespace,
 * so none matches. Each thread would get a set of its own, which the dump walks and the restore joins again.
 */
static void vz_quick_copy_prefixes(struct list_head *ctls)
{
	struct cg_ctl *root, *own;

	list_for_each_entry(root, &root_cgset->ctls, l)
		list_for_each_entry(own, ctls, l)
			if (!strcmp(root->name, own->name))
				own->cgns_prefix = root->cgns_prefix;
}

/* Reports whether the walk for an earlier set has included this cgroup, and therefore all cgroups below it. */
static bool vz_quick_walked(struct cg_ctl *cc)
{
	struct cgroup_dir *dir;

	return !opts.new_global_cg_root && list_empty(&opts.new_cgroup_roots) &&
	       find_dir(cc->path, &current_controller->heads, &dir) == EXACT_MATCH;
}

/*
 * Reports whether a new process is in a cgroup already. It has its parent's set. The first process has no such set, and
 * has joined the root of its cgroup namespace.
 */
static bool vz_quick_is_in(CgMemberEntry *wanted, CgSetEntry *parents)
{
	if (!parents)
		return !current->parent && wanted->has_cgns_prefix && !wanted->path[wanted->cgns_prefix];
	for (size_t i = 0; i < parents->n_ctls; i++)
		if (!strcmp(parents->ctls[i]->name, wanted->name))
			return !strcmp(parents->ctls[i]->path, wanted->path);
	return false;
}
