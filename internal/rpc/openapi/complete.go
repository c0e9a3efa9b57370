package main

import (
	"cmp"
	_ "embed"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

//go:embed additions.yaml
var additions string

// daemons names the daemon that serves each protobuf package.
var daemons = map[protoreflect.FullName]string{"naradplane.v1": "controller", "naradnode.v1": "agent"}

// contract holds the parts of the protobuf files that complete the OpenAPI document.
type contract struct {
	// methods has the methods with a REST route, by operation ID.
	methods map[string]protoreflect.MethodDescriptor
	// meanings has the comment of each enum value, by name.
	meanings map[string]string
}

func readContract(files *protoregistry.Files) contract {
	c := contract{methods: map[string]protoreflect.MethodDescriptor{}, meanings: map[string]string{}}
	for pkg := range daemons {
		files.RangeFilesByPackage(pkg, func(f protoreflect.FileDescriptor) bool {
			for s := range each(f.Services()) {
				for m := range each(s.Methods()) {
					if proto.HasExtension(m.Options(), annotations.E_Http) {
						c.methods[string(s.Name()+"_"+m.Name())] = m
					}
				}
			}
			for e := range each(f.Enums()) {
				for v := range each(e.Values()) {
					comment := f.SourceLocations().ByDescriptor(v).LeadingComments
					c.meanings[string(v.Name())] = strings.Join(strings.Fields(comment), " ")
				}
			}
			return true
		})
	}
	return c
}

// each iterates over a list of descriptors.
func each[T any](list interface {
	Len() int
	Get(int) T
}) iter.Seq[T] {
	return func(yield func(T) bool) {
		for i := range list.Len() {
			if !yield(list.Get(i)) {
				return
			}
		}
	}
}

// complete returns the generated document with all additions.
func complete(generated string, c contract) (string, error) {
	var file yaml.Node
	if err := yaml.Unmarshal([]byte(generated), &file); err != nil {
		return "", err
	}
	doc, add := file.Content[0], parse(additions)
	paths, tags, components := get(doc, "paths"), get(doc, "tags"), get(doc, "components")
	schemas := get(components, "schemas")

	remove(paths, "/"+placeholder)
	tags.Content = slices.DeleteFunc(tags.Content, func(t *yaml.Node) bool {
		return get(t, "name").Value == placeholder
	})
	tags.Content = append(get(add, "tags").Content, tags.Content...)
	get(doc, "openapi").Value = "3.1.0" // for mutual TLS, and roles outside OAuth
	set(get(doc, "info"), "description", get(add, "description"))
	insertBefore(doc, "paths", "servers", get(add, "controller"))
	insertBefore(components, "schemas", "securitySchemes", get(add, "securitySchemes"))
	insertBefore(components, "schemas", "responses", get(add, "responses"))
	set(schemas, "google.rpc.Status", get(add, "status"))
	remove(schemas, "google.protobuf.Any")
	insertBefore(get(get(schemas, errorDetail), "properties"), "reason", "@type", get(add, "detailType"))
	insertBefore(get(schemas, errorDetail), "properties", "required", parse("['@type', reason]"))

	for _, path := range values(paths) {
		for _, operation := range values(path) {
			m := c.methods[get(operation, "operationId").Value]
			completeOperation(operation, m, get(add, "agent"))
			if m.IsStreamingServer() {
				describeStream(operation, get(schemas, string(m.Output().FullName())), add)
			}
		}
	}
	describeEnums(doc, c.meanings)
	out, err := yaml.Marshal(&file)
	return string(out), err
}

var word = regexp.MustCompile(`[A-Z][a-z]*`)

func completeOperation(operation *yaml.Node, m protoreflect.MethodDescriptor, agentServers *yaml.Node) {
	daemon, tags := daemons[m.ParentFile().Package()], get(operation, "tags")
	// The service stays first: client generators name their classes after the first tag.
	tags.Content = append(tags.Content, text(daemon))
	words := strings.ToLower(strings.Join(word.FindAllString(string(m.Name()), -1), " "))
	insertBefore(operation, "operationId", "summary", text(strings.ToUpper(words[:1])+words[1:]))
	if daemon == "agent" {
		insertBefore(operation, "responses", "servers", agentServers)
	}
	access := proto.GetExtension(m.Options(), planev1.E_Needs).(*planev1.Needs).GetAccess()
	role := strings.ToLower(strings.TrimPrefix(cmp.Or(access, planev1.Access_ACCESS_ADMIN).String(), "ACCESS_"))
	insertBefore(operation, "responses", "security",
		parse(fmt.Sprintf("- certificate: [%[1]s]\n- token: [%[1]s]", role)))
	set(get(operation, "responses"), "default", parse("$ref: '#/components/responses/Error'"))
}

// describeStream corrects the response of a streaming operation, which the generator describes as a single object. line
// is the schema of the operation's response message.
func describeStream(operation, line, add *yaml.Node) {
	response := get(get(operation, "responses"), "200")
	set(response, "description", get(add, "stream"))
	content := get(response, "content")
	set(content, "application/x-ndjson", get(content, "application/json"))
	remove(content, "application/json")
	set(get(line, "properties"), "error", get(add, "streamError"))
}

// describeEnums adds the meanings of its values to the description of every enum schema below n.
func describeEnums(n *yaml.Node, meanings map[string]string) {
	for _, child := range n.Content {
		describeEnums(child, meanings)
	}
	if format := get(n, "format"); format == nil || format.Value != "enum" {
		return
	}
	var lines []string
	if old := get(n, "description"); old != nil {
		lines = append(lines, old.Value, "")
	}
	for _, v := range get(n, "enum").Content {
		lines = append(lines, fmt.Sprintf("- `%s`: %s", v.Value, meanings[v.Value]))
	}
	set(n, "description", text(strings.Join(lines, "\n")))
}

// parse parses YAML that is part of this program.
func parse(source string) *yaml.Node {
	var file yaml.Node
	if err := yaml.Unmarshal([]byte(source), &file); err != nil {
		panic(err)
	}
	return file.Content[0]
}

func text(s string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s} }

// index returns the position of a key in a mapping's alternating keys and values, or -1.
func index(mapping *yaml.Node, key string) int {
	for i := 0; mapping.Kind == yaml.MappingNode && i < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			return i
		}
	}
	return -1
}

func get(mapping *yaml.Node, key string) *yaml.Node {
	if i := index(mapping, key); i >= 0 {
		return mapping.Content[i+1]
	}
	return nil
}

func values(mapping *yaml.Node) (out []*yaml.Node) {
	for entry := range slices.Chunk(mapping.Content, 2) {
		out = append(out, entry[1])
	}
	return out
}

func set(mapping *yaml.Node, key string, value *yaml.Node) {
	if i := index(mapping, key); i >= 0 {
		mapping.Content[i+1] = value
		return
	}
	mapping.Content = append(mapping.Content, text(key), value)
}

func insertBefore(mapping *yaml.Node, next, key string, value *yaml.Node) {
	mapping.Content = slices.Insert(mapping.Content, index(mapping, next), text(key), value)
}

func remove(mapping *yaml.Node, key string) {
	i := index(mapping, key)
	mapping.Content = slices.Delete(mapping.Content, i, i+2)
}
