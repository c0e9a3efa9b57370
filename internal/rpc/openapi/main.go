// Command openapi is a protoc plugin that wraps the OpenAPI generator named in its arguments. It adds a summary for
// each operation, the authentication schemes, and the role that each call requires. `make generate` runs it.
package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/pluginpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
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
	cmd := exec.Command(plugin[0], plugin[1:]...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(asked), os.Stderr
	answer, err := cmd.Output()
	if err != nil {
		return err
	}
	var res pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(answer, &res); err != nil {
		return err
	}
	for _, f := range res.GetFile() {
		f.Content = proto.String(complete(f.GetContent(), roles(&req)))
	}
	if answer, err = proto.Marshal(&res); err != nil {
		return err
	}
	_, err = out.Write(answer)
	return err
}

// roles maps each operation ID to the role that it requires.
func roles(req *pluginpb.CodeGeneratorRequest) map[string]string {
	out := map[string]string{}
	for _, f := range req.GetProtoFile() {
		for _, s := range f.GetService() {
			for _, m := range s.GetMethod() {
				access := proto.GetExtension(m.GetOptions(), planev1.E_Needs).(*planev1.Needs).GetAccess()
				if access == planev1.Access_ACCESS_UNSPECIFIED {
					access = planev1.Access_ACCESS_ADMIN
				}
				out[s.GetName()+"_"+m.GetName()] = strings.ToLower(strings.TrimPrefix(access.String(), "ACCESS_"))
			}
		}
	}
	return out
}

// schemes starts the document's components section. Mutual TLS, and roles outside OAuth, require OpenAPI 3.1.
const schemes = `components:
    securitySchemes:
        certificate:
            type: mutualTLS
            description: A client certificate from the cluster's CA. Grants refer to its common name.
                Each operation lists the role that it requires when access control is enabled.
        token:
            type: http
            scheme: bearer
            description: A token created by an administrator, used instead of a certificate.
`

var (
	operation = regexp.MustCompile(`(?m)^( +)operationId: (\w+)_(\w+)\n`)
	word      = regexp.MustCompile(`[A-Z][a-z]*`)
)

func complete(document string, roles map[string]string) string {
	document = strings.Replace(document, "\nopenapi: 3.0.3\n", "\nopenapi: 3.1.0\n", 1)
	document = strings.Replace(document, "\ncomponents:\n", "\n"+schemes, 1)
	return operation.ReplaceAllStringFunc(document, func(line string) string {
		m := operation.FindStringSubmatch(line)
		words := strings.ToLower(strings.Join(word.FindAllString(m[3], -1), " "))
		role := roles[m[2]+"_"+m[3]]
		return fmt.Sprintf("%[1]ssummary: %[2]s\n%[3]s%[1]ssecurity:\n%[1]s    - certificate: [%[4]s]\n"+
			"%[1]s    - token: [%[4]s]\n",
			m[1], strings.ToUpper(words[:1])+words[1:], line, role)
	})
}
