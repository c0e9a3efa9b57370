package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// fileBatchService implements the source's side of FileBatchService.
type fileBatchService struct{ s *Source }

// outbound returns the move that a request belongs to, unless the source has restarted since the caller's manifest.
func (b fileBatchService) outbound(move *nodev1.MoveRef, incarnation uint64) (*outbound, error) {
	inc, o, err := b.s.begun(move)
	if err == nil && inc != cluster.Incarnation(incarnation) {
		err = cluster.Errorf(cluster.ReasonStaleIncarnation, "this is incarnation %d", inc)
	}
	return o, err
}

func (b fileBatchService) ReadFiles(
	ctx context.Context, req *nodev1.ReadFilesRequest,
) (*nodev1.ReadFilesResponse, error) {
	o, err := b.outbound(req.GetMove(), req.GetIncarnation())
	if err != nil {
		return nil, err
	}
	o.paceResponse(ctx, req.GetPaced())
	res := &nodev1.ReadFilesResponse{}
	budget := uint64(maxBatchBytes)
	for i, f := range req.GetFiles() {
		if i == maxBatchFiles || f.GetSize() > budget {
			return nil, cluster.Invalid("files", "a batch is limited to %d files and %d bytes",
				maxBatchFiles, maxBatchBytes)
		}
		budget -= f.GetSize()
		if err := o.pacing.Wait(ctx, int(f.GetSize())); err != nil {
			return nil, err
		}
		content, err := o.readWhole(f)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", f.GetName(), err)
		}
		res.Contents = append(res.Contents, content)
		o.touch()
	}
	return res, nil
}

// openListed opens a file of the published manifest. It returns nil if the file has been removed or replaced.
func (o *outbound) openListed(want *nodev1.ManifestFile) (store.ReadFile, error) {
	if listed, ok := o.file(want.GetName()); !ok || listed.Identity != want.GetIdentity() {
		return nil, nil
	}
	f, err := o.src.cfg.Store.OpenFile(o.p, want.GetName())
	if cluster.ReasonOf(err) == cluster.ReasonNotFound {
		return nil, nil
	}
	return f, err
}

// readWhole returns a listed file's contents, or nil if the file is gone or has shrunk.
func (o *outbound) readWhole(want *nodev1.ManifestFile) ([]byte, error) {
	f, err := o.openListed(want)
	if f == nil {
		return nil, err
	}
	defer f.Close()
	content := make([]byte, want.GetSize())
	_, err = io.ReadFull(io.NewSectionReader(f, 0, f.Size()), content)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, nil
	}
	return content, err
}

func (b fileBatchService) ReadChangedPages(
	ctx context.Context, req *nodev1.ReadChangedPagesRequest,
) (*nodev1.ReadChangedPagesResponse, error) {
	o, err := b.outbound(req.GetMove(), req.GetIncarnation())
	if err != nil {
		return nil, err
	}
	digests := req.GetPageDigests()
	if len(digests) > maxPageRange/pageSize || req.GetOffset() > math.MaxInt64-maxPageRange {
		return nil, cluster.Invalid("page_digests", "a request is limited to %d pages of a file", maxPageRange/pageSize)
	}
	o.paceResponse(ctx, req.GetPaced())
	if err := o.pacing.Wait(ctx, len(digests)*pageSize); err != nil {
		return nil, err
	}
	gone := &nodev1.ReadChangedPagesResponse{Gone: true}
	f, err := o.openListed(req.GetFile())
	if f == nil {
		return gone, err
	}
	defer f.Close()
	defer o.touch()
	res := &nodev1.ReadChangedPagesResponse{}
	from := int64(req.GetOffset())
	err = eachChangedPage(f, span{from, from + int64(len(digests))*pageSize}, digests, func(i int, page []byte) {
		res.Pages = append(res.Pages, uint32(i))
		if len(res.Contents) == cap(res.Contents) {
			// Double the buffer. append would grow it by only a quarter, and so copy it more often.
			res.Contents = slices.Grow(res.Contents, len(res.Contents))
		}
		res.Contents = append(res.Contents, page...)
	})
	if errors.Is(err, io.EOF) {
		return gone, nil
	}
	return res, err
}
