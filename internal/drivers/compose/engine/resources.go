package engine

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
)

// Image describes an image.
type Image struct {
	ID string
	// RepoDigests have the form "repository@sha256:…".
	RepoDigests []string
	RootFS      struct{ Layers []string }
	Config      struct {
		Env, Cmd, Entrypoint         []string `json:",omitempty"`
		User, WorkingDir, StopSignal string
		Labels                       map[string]string `json:",omitempty"`
		// Volumes holds the paths at which each container gets an anonymous volume.
		Volumes, ExposedPorts map[string]any `json:",omitempty"`
		Healthcheck           Healthcheck
	}
}

// Image describes the image with a reference or an ID.
func (c *Client) Image(ctx context.Context, ref string) (Image, error) {
	return get[Image](ctx, c, "/images/"+ref+"/json")
}

// SplitReference splits "repository:tag@digest", of which the last two parts are optional.
func SplitReference(ref string) (repository, tag, digest string) {
	repository, digest, _ = strings.Cut(ref, "@")
	if i := strings.LastIndexAny(repository, ":/"); i >= 0 && repository[i] == ':' {
		repository, tag = repository[:i], repository[i+1:]
	}
	return repository, tag, digest
}

// Pull pulls "repository@digest" without credentials.
func (c *Client) Pull(ctx context.Context, ref string) error {
	repository, _, digest := SplitReference(ref)
	query := url.Values{"fromImage": {repository}, "tag": {digest}}
	stream, err := c.open(ctx, http.MethodPost, "/images/create", query, nil)
	if err != nil {
		return err
	}
	defer stream.Close()
	for progress := json.NewDecoder(stream); ; {
		var message struct {
			Error       string
			ErrorDetail struct{ Message string }
		}
		switch err := progress.Decode(&message); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case message.ErrorDetail.Message != "":
			return errors.New(message.ErrorDetail.Message)
		case message.Error != "":
			return errors.New(message.Error)
		}
	}
}

// AskRegistry returns nil if an image's registry offers it without credentials.
func (c *Client) AskRegistry(ctx context.Context, ref string) error {
	return c.do(ctx, http.MethodGet, "/distribution/"+ref+"/json", nil)
}

// Tag makes "repository:tag" refer to an image.
func (c *Client) Tag(ctx context.Context, image, ref string) error {
	repository, tag, _ := SplitReference(ref)
	if tag == "" {
		tag = "latest"
	}
	return c.do(ctx, http.MethodPost, "/images/"+image+"/tag", url.Values{"repo": {repository}, "tag": {tag}})
}

// Volume describes a volume.
type Volume struct {
	Driver, Mountpoint string
	Options            map[string]string
}

// Volume describes the volume with a name.
func (c *Client) Volume(ctx context.Context, name string) (Volume, error) {
	return get[Volume](ctx, c, "/volumes/"+name)
}

// CreateVolume creates a local volume, unless it exists. If image is not empty, Docker fills an empty volume with
// that image's files at target, as it does for the first container that mounts it.
func (c *Client) CreateVolume(ctx context.Context, name string, labels map[string]string, image, target string) error {
	volume := map[string]any{"Name": name, "Labels": labels}
	if _, err := call[struct{}](ctx, c, http.MethodPost, "/volumes/create", nil, volume); err != nil || image == "" {
		return err
	}
	created, err := call[struct{ ID string }](ctx, c, http.MethodPost, "/containers/create", nil, map[string]any{
		"Image": image, "Cmd": []string{"never-started"},
		"HostConfig": map[string]any{"Binds": []string{name + ":" + target}, "NetworkMode": "none"},
	})
	if err != nil {
		return err
	}
	// This also removes the container's own anonymous volumes, which nothing has written to.
	return c.do(ctx, http.MethodDelete, "/containers/"+created.ID, url.Values{"v": {"1"}})
}

// Info describes an engine and its host.
type Info struct {
	NCPU            int
	DockerRootDir   string
	SecurityOptions []string
	Runtimes        map[string]any
	Plugins         struct{ Log []string }
}

// Info describes the engine.
func (c *Client) Info(ctx context.Context) (Info, error) { return get[Info](ctx, c, "/info") }

// Remapping returns the "UID.GID" to which Docker's userns-remap maps a container's root, or "" if that is off.
func (i Info) Remapping() string {
	if slices.Contains(i.SecurityOptions, "name=userns") {
		return path.Base(i.DockerRootDir)
	}
	return ""
}
