//go:build ignore

// This program drives the API through the client that TestAccessGeneratedClient generates beside it.
package main

import (
	"context"
	"fmt"
	"generated/vz"
	"log"
	"net/http"
	"os"
)

func must[T interface{ StatusCode() int }](res T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(res.StatusCode(), " ")
	return res
}

func main() {
	ctx := context.Background()
	c, err := vz.NewClientWithResponses(os.Getenv("VZCLUSTER_HOST"),
		vz.WithRequestEditorFn(func(_ context.Context, r *http.Request) error {
			r.Header.Set("Authorization", "Bearer "+os.Getenv("VZCLUSTER_TOKEN"))
			return nil
		}))
	if err != nil {
		log.Fatal(err)
	}
	request := vz.CreateRequest{
		Name: new("web"), Template: new("busybox"), Cpus: new(0.5), State: new(vz.CreateRequestState("running")),
	}
	for range 2 {
		ct := must(c.CreateWithResponse(ctx, &vz.CreateParams{IdempotencyKey: new("one")}, request)).JSON201
		fmt.Println(ct.Id, ct.State, *ct.Cpus)
	}
	fmt.Println(*must(c.SetWithResponse(ctx, "web", nil, vz.SetRequest{Ram: new(int64(64 << 20))})).JSON200.Ram)
	op := must(c.MigrateWithResponse(ctx, "web", nil, vz.MigrateRequest{})).JSON202
	fmt.Println(must(c.OperationWithResponse(ctx, op.Id, &vz.OperationParams{Wait: new(float32(60))})).JSON200.Status)
	fmt.Println(len(*must(c.StatusWithResponse(ctx, nil)).JSON200.Hosts))
	must(c.DestroyWithResponse(ctx, "web", &vz.DestroyParams{Force: new(true)}))
	fmt.Println(must(c.ContainerWithResponse(ctx, "web", nil)).JSONDefault.Code)
}
