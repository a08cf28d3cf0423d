/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/* A part of sk-unix.c. Init binds the sockets that mounts depend on, and their owners take them over later. */

struct vz_early_socket {
	int ids[2]; /* in fdstore: the socket, and for datagrams a sender that can refill its queue */
	struct stat file;
	struct vz_early_socket *next;
};

static struct vz_early_socket *vz_early_sockets;

static bool vz_is_bound_early(const struct stat *file)
{
	struct vz_early_socket *early;

	for (early = vz_early_sockets; early; early = early->next)
		if (early->file.st_dev == file->st_dev && early->file.st_ino == file->st_ino)
			return true;
	return false;
}

static int vz_socket(struct unix_sk_info *ui)
{
	return ui->vz_early ? fdstore_get(ui->vz_early->ids[0]) : socket(PF_UNIX, ui->ue->type, 0);
}

static int vz_socketpair(struct unix_sk_info *ui, int ends[2])
{
	if (!ui->vz_early)
		return socketpair(PF_UNIX, ui->ue->type, 0, ends);
	ends[0] = fdstore_get(ui->vz_early->ids[0]);
	ends[1] = fdstore_get(ui->vz_early->ids[1]);
	return ends[0] < 0 || ends[1] < 0 ? -1 : 0;
}

/* Reports whether other sockets can reach this one through a file. */
static bool vz_serves_file(struct unix_sk_info *ui)
{
	bool has_file = ui->name && ui->name[0] && !ui->ue->deleted;
	bool is_connection = ui->ue->type != SOCK_DGRAM && ui->ue->state == TCP_ESTABLISHED;
	bool is_paired = ui->peer && ui->peer != ui && ui->peer->peer == ui;

	return has_file && !is_connection && !is_paired && !(ui->ue->uflags & USK_EXTERN);
}

static int vz_create_ends(struct unix_sk_info *ui, int ends[2])
{
	struct sockaddr nobody = { .sa_family = AF_UNSPEC };
	bool is_private = ui->ue->ns_id != root_item->ids->net_ns_id;

	if (is_private && set_netns(ui->ue->ns_id))
		return -1;
	if (ui->ue->type != SOCK_DGRAM)
		ends[0] = vz_socket(ui);
	else if (vz_socketpair(ui, ends) || connect(ends[0], &nobody, sizeof(nobody)))
		return -1;
	if (ends[0] < 0)
		return -1;
	return is_private ? set_netns(root_item->ids->net_ns_id) : 0;
}

/* Replaces the file of a socket. A failure ends the restore, which releases everything. */
static int vz_bind_one(struct unix_sk_info *ui)
{
	struct vz_early_socket *early = xzalloc(sizeof(*early));
	struct sockaddr_un address = { .sun_family = AF_UNIX };
	int ends[2] = { -1, -1 }, i;

	if (!early || vz_create_ends(ui, ends) || unlink(ui->name))
		return -1;
	memcpy(address.sun_path, ui->name, ui->ue->name.len);
	if (bind(ends[0], (struct sockaddr *)&address, sizeof(address.sun_family) + ui->ue->name.len))
		return -1;
	if (restore_file_perms(ui) || lstat(ui->name, &early->file))
		return -1;

	for (i = 0; i < 2 && ends[i] >= 0; i++) {
		early->ids[i] = fdstore_add(ends[i]);
		close(ends[i]);
		if (early->ids[i] < 0)
			return -1;
	}
	early->next = vz_early_sockets;
	vz_early_sockets = early;
	ui->vz_early = early;
	return 0;
}

int vz_bind_early(bool (*is_mounted)(const struct stat *))
{
	struct unix_sk_info *ui;

	list_for_each_entry(ui, &unix_sockets, list) {
		int cwd = -1, root = -1, ns = -1;
		struct stat file;
		bool is_needed;

		if (!vz_serves_file(ui))
			continue;
		if (prep_unix_sk_cwd(ui, &cwd, &root, &ns))
			return -1;
		is_needed = !lstat(ui->name, &file) && S_ISSOCK(file.st_mode) && is_mounted(&file);
		if (is_needed && vz_bind_one(ui)) {
			pr_perror("Can't bind the mounted socket %s", ui->name);
			return -1;
		}
		revert_unix_sk_cwd(ui, &cwd, &root, &ns);
	}
	return 0;
}
