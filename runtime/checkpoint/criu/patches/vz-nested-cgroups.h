/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_NESTED_CGROUPS_H
#define VZ_NESTED_CGROUPS_H

struct pstree_item;

/* Chooses the process that creates each further cgroup namespace in a restore. */
int vz_cgns_choose_creators(void);

/* Registers the cgroup namespace of a process whose IDs were read. */
int vz_cgns_add(struct pstree_item *item);

/* Creates the namespace of the calling process, if it was chosen for that. It must be in its cgroup. */
int vz_cgns_create(struct pstree_item *item);

/* Moves the calling process to its namespace. It must have created its children, but not its threads. */
int vz_cgns_join(struct pstree_item *item);

#endif
