package rest

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/proto/openapi"
)

// index is the page at the root. Every caller may read the page, so it reveals nothing about the cluster.
const index = `This is the API of a naradctl-plane daemon. It serves REST under /v1/, Connect, and gRPC with reflection.

  /openapi.yaml  this daemon's REST routes and errors
  /healthz       liveness
  /readyz        readiness

Examples:    https://github.com/naradctl/naradctl-plane/blob/main/docs/clients.md
All calls:   https://github.com/naradctl/naradctl-plane/blob/main/docs/reference.md#calls
Web console: https://github.com/naradctl/naradctl-plane/blob/main/docs/console.md
`

func serveIndex(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write([]byte(index)) // the client has gone when this fails
}

// serveDocument serves the OpenAPI document of methods. It builds it on first use, to keep startup fast.
func serveDocument(methods []protoreflect.MethodDescriptor) http.HandlerFunc {
	build := sync.OnceValues(func() ([]byte, error) { return documentOf(methods) })
	return func(w http.ResponseWriter, r *http.Request) {
		text, err := build()
		if err != nil {
			WriteError(w, r, err)
			return
		}
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(text) // the client has gone when this fails
	}
}

// documentOf reduces the complete document to the operations of methods, and the tags and schemas that those use. Its
// only server is the address that the document is fetched from.
func documentOf(methods []protoreflect.MethodDescriptor) ([]byte, error) {
	var file yaml.Node
	if err := yaml.Unmarshal(openapi.Document, &file); err != nil {
		return nil, fmt.Errorf("parse the OpenAPI document: %w", err)
	}
	doc := file.Content[0]
	served, tagged := map[string]bool{}, map[string]bool{}
	for _, m := range methods {
		served[string(m.Parent().Name()+"_"+m.Name())] = true
	}
	paths := field(doc, "paths")
	keepFields(paths, func(_ string, path *yaml.Node) bool {
		keepFields(path, func(_ string, operation *yaml.Node) bool {
			if !served[field(operation, "operationId").Value] {
				return false
			}
			keepFields(operation, func(key string, _ *yaml.Node) bool { return key != "servers" })
			for _, tag := range field(operation, "tags").Content {
				tagged[tag.Value] = true
			}
			return true
		})
		return len(path.Content) > 0
	})
	tags := field(doc, "tags")
	tags.Content = slices.DeleteFunc(tags.Content, func(t *yaml.Node) bool { return !tagged[field(t, "name").Value] })

	schemas, used := field(field(doc, "components"), "schemas"), map[string]bool{}
	markSchemas(paths, schemas, used)
	markSchemas(field(field(doc, "components"), "responses"), schemas, used)
	keepFields(schemas, func(name string, _ *yaml.Node) bool { return used[name] })

	if err := field(doc, "servers").Encode([]map[string]string{{"url": "/"}}); err != nil {
		return nil, err
	}
	return yaml.Marshal(&file)
}

// markSchemas adds the schemas that n refers to, directly or not, to used.
func markSchemas(n, schemas *yaml.Node, used map[string]bool) {
	if name, ok := strings.CutPrefix(n.Value, "#/components/schemas/"); ok && !used[name] {
		used[name] = true
		markSchemas(field(schemas, name), schemas, used)
	}
	for _, child := range n.Content {
		markSchemas(child, schemas, used)
	}
}

// field returns the value of a mapping's key, or an empty node.
func field(mapping *yaml.Node, key string) *yaml.Node {
	for entry := range slices.Chunk(mapping.Content, 2) {
		if entry[0].Value == key {
			return entry[1]
		}
	}
	return &yaml.Node{}
}

// keepFields deletes the entries of a mapping for which keep returns false.
func keepFields(mapping *yaml.Node, keep func(key string, value *yaml.Node) bool) {
	var kept []*yaml.Node
	for entry := range slices.Chunk(mapping.Content, 2) {
		if keep(entry[0].Value, entry[1]) {
			kept = append(kept, entry...)
		}
	}
	mapping.Content = kept
}
