package compose

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

const (
	// pullWait is how long one call of Provision waits for pulls, which continue in the background for up to pullTime.
	pullWait = 20 * time.Second
	pullTime = time.Hour
)

// image is an image that the destination must have under the same reference.
type image struct {
	Ref string `json:"ref"`
	imageIdentity
	// Pinned is "repository@digest", or empty if no registry has the image.
	Pinned string `json:"pinned,omitempty"`
}

// imageIdentity tells images apart across engines. Docker's two image stores give one image different IDs.
type imageIdentity struct {
	Layers []string `json:"layers"`
	// ID and Config are empty if the source is of an earlier release. Config is a digest of the configuration.
	ID     string `json:"id,omitempty"`
	Config string `json:"config,omitempty"`
}

func identify(i engine.Image) imageIdentity {
	text, _ := json.Marshal(i.Config) // it was decoded from JSON
	return imageIdentity{i.RootFS.Layers, i.ID, fmt.Sprintf("%x", sha256.Sum256(text))}
}

// matches reports whether an image of this host is the wanted one.
func (i imageIdentity) matches(want imageIdentity) bool {
	return slices.Equal(i.Layers, want.Layers) && (i.ID == want.ID || want.Config == "" || i.Config == want.Config)
}

// checkImages lists the images that the services need for a start.
func (s *survey) checkImages() {
	for _, name := range s.services {
		for _, ref := range s.config.neededImages(name) {
			found, exists := s.images[ref]
			switch {
			case !exists:
				s.block("the image %s of service %s is missing: pull or build it", ref, name)
			case !slices.ContainsFunc(s.spec.Images, func(i image) bool { return i.Ref == ref }):
				need := image{Ref: ref, imageIdentity: identify(found)}
				if !s.config.builds(ref) {
					need.Pinned = pin(ref, found.RepoDigests)
				}
				s.spec.Images = append(s.spec.Images, need)
			}
		}
	}
}

// pin returns the reference by which a registry serves exactly this image, or "".
func pin(ref string, repoDigests []string) string {
	if _, _, digest := engine.SplitReference(ref); digest != "" {
		repoDigests = []string{ref}
	}
	for _, candidate := range repoDigests {
		// Podman gives images that were built or imported a repository on localhost, and a digest.
		repository, _, digest := engine.SplitReference(candidate)
		if repositoryOf(candidate) == repositoryOf(ref) && !strings.HasPrefix(repository, "localhost/") {
			return repository + "@" + digest
		}
	}
	return ""
}

// repositoryOf returns the repository of a reference, without the parts that Docker Hub implies.
func repositoryOf(ref string) string {
	repository, _, _ := engine.SplitReference(ref)
	return strings.TrimPrefix(strings.TrimPrefix(repository, "docker.io/"), "library/")
}

func sameTag(a, b string) bool {
	_, tagA, _ := engine.SplitReference(a)
	_, tagB, _ := engine.SplitReference(b)
	return repositoryOf(a) == repositoryOf(b) && cmp.Or(tagA, "latest") == cmp.Or(tagB, "latest")
}

// has reports whether a reference names the wanted image on this host.
func (d *Driver) has(ctx context.Context, ref string, want image) (bool, error) {
	found, err := d.engine.Image(ctx, ref)
	if errors.Is(err, engine.ErrNotFound) {
		return false, nil
	}
	return err == nil && identify(found).matches(want.imageIdentity), err
}

// transferCommand returns the command that copies an image from the source to this host.
func (d *Driver) transferCommand(from spec, want image) cmdline.Command {
	save := cmdline.New(from.Program, "save", want.Ref)
	if !from.NoSudo {
		save = save.Under("sudo")
	}
	return cmdline.Pipe(save.On(from.Host), hostcmd.Root(d.engine.Program(), "load").On(d.host))
}

// Provision implements contract.Containers. It pulls the missing images by their digests.
func (d *Driver) Provision(ctx context.Context, text []byte) (blockers []string, err error) {
	var from spec
	if err := json.Unmarshal(text, &from); err != nil {
		return nil, fmt.Errorf("read the source's offer: %w", err)
	}
	wait, cancel := context.WithTimeout(ctx, pullWait)
	defer cancel()
	for _, want := range from.Images {
		if present, err := d.has(ctx, want.Ref, want); err != nil {
			return nil, err
		} else if present {
			continue
		}
		finished, failure := d.pulls.await(wait, want.Pinned+" "+want.Ref, func(ctx context.Context) error {
			return d.pull(ctx, want)
		})
		if !finished {
			return nil, fmt.Errorf("the image %s is still being pulled", want.Ref)
		}
		if failure != nil {
			blockers = append(blockers, fmt.Sprintf("the image %s cannot be pulled (%s): %s",
				want.Ref, cluster.Excerpt(failure.Error()), d.pullAdvice(from, want)))
		}
	}
	return blockers, nil
}

// pullNote returns a dry run's note that an image will be pulled, or a warning if no registry offers the image. With
// Docker's containerd store, an image that was built locally has a digest too, so only the registry can tell. Podman
// has no call for querying a registry.
func (d *Driver) pullNote(ctx context.Context, from spec, want image) string {
	ctx, cancel := context.WithTimeout(ctx, locateTime)
	defer cancel()
	if d.engine.Program() == "docker" && d.engine.AskRegistry(ctx, want.Pinned) != nil {
		return fmt.Sprintf("%sno registry offers the image %s to the new host, as when it was never pushed or needs "+
			"credentials: %s", listen.WarningPrefix, want.Ref, d.pullAdvice(from, want))
	}
	return "the new host pulls the image " + want.Ref + " before anything stops"
}

func (d *Driver) pullAdvice(from spec, want image) string {
	pull := hostcmd.Root(d.engine.Program(), "pull", want.Pinned)
	if isPinned(want.Ref) { // a transfer does not keep the digest
		return fmt.Sprintf("on %s, run %q", d.host, pull)
	}
	return fmt.Sprintf("transfer it with %q, or if a registry has it, run %q on %s", d.transferCommand(from, want),
		pull, d.host)
}

// pull makes an image's reference name the wanted image.
func (d *Driver) pull(ctx context.Context, want image) error {
	present, err := d.has(ctx, want.Pinned, want)
	if err == nil && !present {
		if err = d.engine.Pull(ctx, want.Pinned); err == nil {
			present, err = d.has(ctx, want.Pinned, want)
		}
	}
	switch {
	case err != nil:
		return err
	case !present:
		return errors.New("the registry has another image under its digest")
	case isPinned(want.Ref):
		return nil
	}
	return d.engine.Tag(ctx, want.Pinned, want.Ref)
}

// pulls runs pulls that outlast the calls that wait for them. The zero value is ready for use.
type pulls struct {
	mu     sync.Mutex
	active map[string]chan error
}

// await starts pull in the background, unless a pull with the same key is running or has an unread result, and waits
// for the result. finished is false if ctx ends first; the pull then continues.
func (p *pulls) await(ctx context.Context, key string, pull func(context.Context) error) (finished bool, err error) {
	p.mu.Lock()
	result := p.active[key]
	if result == nil {
		result = make(chan error, 1)
		if p.active == nil {
			p.active = map[string]chan error{}
		}
		p.active[key] = result
		go func() { // it ends with the pull, which the agent need not wait for when it exits
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pullTime)
			defer cancel()
			result <- pull(ctx)
		}()
	}
	p.mu.Unlock()
	select {
	case <-ctx.Done():
		return false, nil
	case err := <-result:
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.active, key)
		return true, err
	}
}
