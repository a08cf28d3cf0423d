package client_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// Connect to a cluster with an API token, and list the containers.
func Example() {
	url, token, ca, stop := exampleCluster()
	defer stop()

	c, err := client.NewRemote(client.Remote{URL: url, Token: token, CA: ca})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	containers, err := c.Containers(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	for _, ct := range containers {
		fmt.Println(ct.ID, ct.Name, ct.State)
	}
	// Output: 101 web running
}

// Every error has a code that a program can act on.
func Example_errors() {
	url, token, ca, stop := exampleCluster()
	defer stop()

	c, err := client.NewRemote(client.Remote{URL: url, Token: token, CA: ca})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Container(context.Background(), "db"); api.CodeOf(err) == api.CodeNotFound {
		fmt.Println(err)
	}
	// Output: container db not found
}

// Fetch the CA of a cluster when only its fingerprint is known.
func ExampleProbe() {
	url, token, published, stop := exampleCluster()
	defer stop()
	fingerprint := client.Fingerprint(published) // 'vzcluster status' shows it

	ctx := context.Background()
	server, err := client.Probe(ctx, url)
	if err != nil {
		log.Fatal(err)
	}
	ca, err := server.CAWithFingerprint(fingerprint)
	if err != nil {
		log.Fatal(err)
	}
	c, err := client.NewRemote(client.Remote{URL: url, Token: token, CA: ca})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	me, err := c.WhoAmI(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(me.User, me.Role)
	// Output: ann operator
}

// Start a migration and wait for its outcome.
func ExampleClient_Migrate() {
	url, token, ca, stop := exampleCluster()
	defer stop()

	c, err := client.NewRemote(client.Remote{URL: url, Token: token, CA: ca})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	op, err := c.Migrate(ctx, "web", api.MigrateRequest{})
	for err == nil && !op.Final() {
		op, err = c.Operation(ctx, op.ID, time.Minute)
	}
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(op.Status)
	// Output: done
}

// exampleCluster stands in for a cluster. It answers the requests of the examples.
func exampleCluster() (url, token string, ca []byte, stop func()) {
	token = "example"
	mux := http.NewServeMux()
	for route, answer := range map[api.Route]any{
		api.RouteWhoAmI: api.Identity{User: "ann", Role: cluster.RoleOperator},
		api.RouteContainers: []api.Container{
			{ID: 101, Spec: cluster.Spec{Name: "web"}, Status: cluster.Status{State: cluster.Running}},
		},
		api.RouteContainer: api.Errorf(api.CodeNotFound, "", "container db not found"),
		api.RouteMigrate:   api.Operation{Operation: cluster.Operation{ID: "op1", Status: cluster.OpRunning}},
		api.RouteOperation: api.Operation{Operation: cluster.Operation{ID: "op1", Status: cluster.OpDone}},
	} {
		mux.HandleFunc(string(route), func(w http.ResponseWriter, r *http.Request) {
			body := answer
			if r.Header.Get("Authorization") != "Bearer "+token {
				body = api.Errorf(api.CodeDenied, "", "invalid API token")
			}
			if e, ok := body.(*api.Error); ok {
				w.WriteHeader(e.Code.HTTP())
			}
			_ = json.NewEncoder(w).Encode(body)
		})
	}
	s := httptest.NewTLSServer(mux)
	return s.URL, token, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), s.Close
}
