package testbed

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	quoratev1 "quorate/proto/quorate/v1"
)

// Bucket is the bucket of an S3 server.
const Bucket = "files"

// S3 serves a directory by versitygw, which it takes from bin/ in or above the working directory.
// A file that was not put there through the server has no ETag, and its time has whole seconds.
func S3(dir string) (*Server, error) {
	versitygw, err := built("versitygw")
	if err != nil {
		return nil, err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	return start(func(s *Server) error {
		s.User, s.Secret = rand.Text(), rand.Text()
		s.env = []string{"ROOT_ACCESS_KEY=" + s.User, "ROOT_SECRET_KEY=" + s.Secret}
		s.command = []string{
			versitygw, "--port", s.Address, "--quiet", "--keep-alive",
			"posix", "--bucketlinks", "--sidecar", s.file("metadata"), s.file("buckets"),
		}
		s.origin = &quoratev1.Origin{Type: "s3", S3: &quoratev1.S3Origin{
			Endpoint: "http://" + s.Address, Bucket: Bucket, AccessKey: s.User, SecretKeySecret: s.SecretName,
		}}
		return errors.Join(
			os.Mkdir(s.file("metadata"), 0o700),
			os.Mkdir(s.file("buckets"), 0o700),
			os.Symlink(dir, s.file("buckets/"+Bucket)),
		)
	})
}

// built finds a program that the Makefile builds.
func built(name string) (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		path := filepath.Join(dir, "bin", name)
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%w: bin/%s: run make origin-servers", ErrMissing, name)
}
