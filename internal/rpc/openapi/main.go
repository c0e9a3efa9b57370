// Command openapi is a protoc plugin that wraps the OpenAPI generator named in its arguments. It adds what that
// generator cannot derive: the servers, the error model, the meaning of enum values, and each operation's summary,
// daemon and role. `make generate` runs it.
//
// The command imports no handwritten package of the product, because such packages may not compile until the code has
// been generated.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

func main() {
	if err := run(os.Args[1:], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "openapi:", err)
		os.Exit(1)
	}
}

func run(plugin []string, in io.Reader, out io.Writer) error {
	asked, err := io.ReadAll(in)
	if err != nil {
		return err
	}
	var req pluginpb.CodeGeneratorRequest
	if err := proto.Unmarshal(asked, &req); err != nil {
		return err
	}
	files, err := protodesc.NewFiles(&descriptorpb.FileDescriptorSet{File: req.GetProtoFile()})
	if err != nil {
		return err
	}
	if err := addPlaceholder(&req); err != nil {
		return err
	}
	res, err := generate(plugin, &req)
	if err != nil {
		return err
	}
	for _, f := range res.GetFile() {
		content, err := complete(f.GetContent(), readContract(files))
		if err != nil {
			return err
		}
		f.Content = &content
	}
	answer, err := proto.Marshal(res)
	if err != nil {
		return err
	}
	_, err = out.Write(answer)
	return err
}

func generate(plugin []string, req *pluginpb.CodeGeneratorRequest) (*pluginpb.CodeGeneratorResponse, error) {
	asked, err := proto.Marshal(req)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(plugin[0], plugin[1:]...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(asked), os.Stderr
	answer, err := cmd.Output()
	if err != nil {
		return nil, err
	}
	var res pluginpb.CodeGeneratorResponse
	return &res, proto.Unmarshal(answer, &res)
}

const (
	errorDetail = "naradplane.v1.ErrorDetail"
	placeholder = "Placeholder"
)

// addPlaceholder adds a route that returns an ErrorDetail, because the generator describes only the messages that a
// route uses. complete removes the route again.
func addPlaceholder(req *pluginpb.CodeGeneratorRequest) error {
	options := &descriptorpb.MethodOptions{}
	proto.SetExtension(options, annotations.E_Http,
		&annotations.HttpRule{Pattern: &annotations.HttpRule_Post{Post: "/" + placeholder}, Body: "*"})
	for _, f := range req.GetProtoFile() {
		if f.GetName() == "naradplane/v1/error.proto" {
			f.Service = append(f.Service, &descriptorpb.ServiceDescriptorProto{
				Name: new(placeholder),
				Method: []*descriptorpb.MethodDescriptorProto{{
					Name: new(placeholder), InputType: new("." + errorDetail), OutputType: new("." + errorDetail),
					Options: options,
				}},
			})
			return nil
		}
	}
	return errors.New("the input lacks error.proto")
}
