/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
#ifndef VZ_NESTED_OVERLAYS_H
#define VZ_NESTED_OVERLAYS_H

#include <stdbool.h>

struct mount_info;

/* Reports false for an overlay whose layers are not mounted yet. */
bool vz_overlay_can_mount(struct mount_info *mi);

/* Mounts an overlay that the container had mounted itself. */
int vz_overlay_mount(struct mount_info *mi, const char *source, const char *type, unsigned long flags);

#endif
