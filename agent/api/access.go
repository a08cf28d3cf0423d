package api

import "github.com/vzcluster/vzcluster/cluster"

// Access says who may call a route. The zero value admits nobody.
//
// The values that name a role admit that role and the higher ones. They also admit the local socket and the hosts of
// the cluster, which count as administrators.
type Access int

const (
	// ProjectViewer admits every user.
	ProjectViewer Access = iota + 1
	// ProjectUser admits those who may use the existing containers, of a project or of the cluster.
	ProjectUser
	// ProjectOperator admits operators, of a project or of the cluster.
	ProjectOperator
	// ProjectAdmin admits the administrators of a project, and the operators of the cluster.
	ProjectAdmin
	// ClusterViewer admits every user who is not confined to a project.
	ClusterViewer
	// ClusterOperator admits operators who are not confined to a project.
	ClusterOperator
	// ClusterAdmin admits administrators who are not confined to a project.
	ClusterAdmin
	// RootOnly is like ClusterAdmin, but admits only root on the local socket, and no session of the dashboard.
	RootOnly
	// SocketOnly admits users of the local socket.
	SocketOnly
	// PeersOnly admits hosts of the cluster.
	PeersOnly
	// HostCertificate admits any host that the cluster has ever admitted, even after it was removed.
	HostCertificate
	// TokenHolder requires no credential. The handler checks the secret in the request, such as a join token.
	TokenHolder
	// Public requires no credential, because the response is no secret.
	Public
)

// LeastRoles returns the least role that a user of the whole cluster needs, and the least role that a user of a project
// needs. An empty role means that no such user is admitted.
func (a Access) LeastRoles() (ofCluster, ofProject cluster.Role) {
	switch a {
	case ProjectViewer:
		return cluster.RoleViewer, cluster.RoleViewer
	case ProjectUser:
		return cluster.RoleUser, cluster.RoleUser
	case ProjectOperator:
		return cluster.RoleOperator, cluster.RoleOperator
	case ProjectAdmin:
		return cluster.RoleOperator, cluster.RoleAdmin
	case ClusterViewer:
		return cluster.RoleViewer, ""
	case ClusterOperator:
		return cluster.RoleOperator, ""
	case ClusterAdmin, RootOnly:
		return cluster.RoleAdmin, ""
	}
	return "", ""
}
