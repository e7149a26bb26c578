// Package s3 is the driver for buckets of S3 and its likes. A directory is a prefix that ends in a
// slash. It talks to the origin's endpoint with the origin's key, and takes no proxy, credentials or
// redirect from anywhere.
package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"

	"quorate/origins/driver"
)

type bucket struct {
	client    minio.Core
	transport *http.Transport
	name      string
	prefix    string
	open      context.Context
	close     context.CancelFunc
}

// Close implements driver.Driver.
func (b *bucket) Close() error {
	b.close()
	b.transport.CloseIdleConnections()
	return nil
}

// Check implements driver.Driver, by HeadBucket.
func (b *bucket) Check(ctx context.Context) error {
	return b.do(ctx, "", func(ctx context.Context) error {
		exists, err := b.client.BucketExists(ctx, b.name)
		if err == nil && !exists {
			err = minio.ErrorResponse{StatusCode: http.StatusNotFound, Code: minio.NoSuchBucket}
		}
		return b.classify(ctx, err, "")
	})
}

// Stat implements driver.Driver. A name that is both an object and a prefix is the object.
func (b *bucket) Stat(ctx context.Context, path string) (entry driver.Entry, err error) {
	if path == "" {
		return driver.Entry{Directory: true}, b.Check(ctx)
	}
	err = b.do(ctx, path, func(ctx context.Context) (err error) {
		entry, err = b.stat(ctx, path)
		return err
	})
	return entry, err
}

func (b *bucket) stat(ctx context.Context, path string) (driver.Entry, error) {
	_, name := driver.Split(path)
	version, err := b.head(ctx, path)
	if !errors.Is(err, driver.ErrNotFound) && !errors.Is(err, driver.ErrDenied) {
		return driver.Entry{Name: name, Version: version}, err
	}
	// The answer to HEAD has no body. That to a listing also tells a missing bucket or a wrong key.
	for object := range b.objects(ctx, path, 1) {
		if object.Err != nil {
			return driver.Entry{}, b.classify(ctx, object.Err, path)
		}
		return driver.Entry{Name: name, Directory: true}, nil
	}
	if ctx.Err() != nil {
		err = b.classify(ctx, ctx.Err(), path)
	}
	return driver.Entry{}, err
}

func (b *bucket) head(ctx context.Context, path string) (driver.Version, error) {
	object, err := b.client.StatObject(ctx, b.name, driver.Join(b.prefix, path), minio.StatObjectOptions{Checksum: true})
	if err != nil {
		return driver.Version{}, b.classify(ctx, err, path)
	}
	if object.Size < 0 {
		return driver.Version{}, fmt.Errorf("%w: the server gives no size of %q", driver.ErrCorrupt, path)
	}
	return versionOf(object), nil
}

// directory returns the prefix of all keys in a directory.
func (b *bucket) directory(dir string) string {
	return strings.TrimPrefix(driver.Join(b.prefix, dir)+"/", "/")
}

// objects lists a directory. It ends without an error if ctx does.
func (b *bucket) objects(ctx context.Context, dir string, page int) func(func(minio.ObjectInfo) bool) {
	return b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{
		Prefix: b.directory(dir), MaxKeys: page, FetchOwner: new(false),
	})
}

// List implements driver.Driver. Its times are those of the uploads: a listing has no metadata.
func (b *bucket) List(ctx context.Context, dir string, each func(driver.Entry) error) error {
	return b.do(ctx, dir, func(ctx context.Context) error {
		prefix, exists := b.directory(dir), dir == ""
		seen := map[string]bool{} // An object comes before the prefix of the same name.
		for object := range b.objects(ctx, dir, listPage) {
			if object.Err != nil || ctx.Err() != nil {
				return b.classify(ctx, errors.Join(object.Err, ctx.Err()), dir)
			}
			exists = true
			name, within := strings.CutPrefix(object.Key, prefix)
			name, isDirectory := strings.CutSuffix(name, "/")
			if !within || seen[name] || driver.CheckName(name) != nil {
				continue
			}
			seen[name] = true
			entry := driver.Entry{Name: name, Directory: isDirectory}
			if !isDirectory {
				entry.Version = driver.Version{Size: object.Size, Modified: uploaded(object)}
			}
			if err := each(entry); err != nil {
				return err
			}
		}
		if ctx.Err() == nil && !exists {
			return fmt.Errorf("%w: %q is no directory", driver.ErrNotFound, dir)
		}
		return b.classify(ctx, ctx.Err(), dir)
	})
}

// Read implements driver.Driver.
func (b *bucket) Read(ctx context.Context, path string, want driver.Version, offset, length int64, w io.Writer) error {
	return b.do(ctx, path, func(ctx context.Context) error {
		if path == "" {
			return errChanged(path)
		}
		if length == 0 {
			entry, err := b.stat(ctx, path)
			if err == nil && (entry.Directory || !entry.Is(want)) {
				return errChanged(path)
			}
			return err
		}
		err := b.get(ctx, path, want, offset, length, w)
		if err != nil {
			return err
		}
		// A gateway to a file system sends what is written into the file meanwhile.
		after, err := b.head(ctx, path)
		if errors.Is(err, driver.ErrNotFound) || err == nil && !after.Is(want) {
			return errChanged(path)
		}
		return err
	})
}

func (b *bucket) get(ctx context.Context, path string, want driver.Version, offset, length int64, w io.Writer) error {
	var options minio.GetObjectOptions
	options.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+length-1))
	if etag := etagOf(want); etag != "" {
		options.Set("If-Match", `"`+etag+`"`)
	}
	body, object, header, err := b.client.GetObject(ctx, b.name, driver.Join(b.prefix, path), options)
	if err != nil {
		return b.classify(ctx, err, path)
	}
	defer body.Close()
	first, sent := int64(0), object.Size // Without Content-Range, it is the whole object.
	if text := header.Get("Content-Range"); text != "" {
		var last int64
		if _, err := fmt.Sscanf(text, "bytes %d-%d/%d", &first, &last, &object.Size); err != nil {
			return fmt.Errorf("%w: the server's Content-Range for %q is malformed", driver.ErrCorrupt, path)
		}
		sent = last - first + 1
	}
	if !versionOf(object).Is(want) {
		return errChanged(path)
	}
	if first != offset || sent != length {
		return fmt.Errorf("%w: the server sends another range of %q than it was asked for", driver.ErrCorrupt, path)
	}
	buffer := make([]byte, min(length, copyBytes))
	for length > 0 {
		n, err := body.Read(buffer[:min(length, copyBytes)])
		if ctx.Err() != nil {
			return b.classify(ctx, ctx.Err(), path)
		}
		if n > 0 {
			if _, err := w.Write(buffer[:n]); err != nil {
				return err
			}
		}
		if length -= int64(n); err != nil && length > 0 {
			return b.classify(ctx, err, path)
		}
	}
	return nil
}

func errChanged(path string) error {
	return fmt.Errorf("%w: %q has another version", driver.ErrChanged, path)
}
