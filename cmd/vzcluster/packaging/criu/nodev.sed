# SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
# Restores the copies of /dev in further mount namespaces.
#file criu/mount-v2.c
# CRIU binds a mount from the first one of its file system, which is the container's root. That has nodev, which a user
# namespace cannot clear. So a mount without nodev waits for an external mount that allows devices, if one contains it.
215a static bool vz_allows_devices(struct mount_info *mi, struct mount_info *bind) { return bind->external && !(bind->flags & MS_NODEV) && issubpath(mi->root, bind->root); }
230a if (!t->external && (mi->flags & ~t->flags & MS_NODEV) && mnt_bind_pick(t, vz_allows_devices)) continue;
