package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// batch is the registration of the devices from first on. They share 16 sets of properties.
func batch(first int) (devices []*quoratev1.DeviceRegistration) {
	for i := first; i < first+fsm.MaxDeviceBatch; i++ {
		devices = append(devices, &quoratev1.DeviceRegistration{Id: deviceID(i), Properties: map[string]string{"model": fmt.Sprint("sensor-", i%16)}})
	}
	return devices
}

// heap returns the bytes of what lives.
func heap() float64 {
	runtime.GC()
	runtime.GC() // What a finaliser held goes with the second one.
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// fill returns a state with n devices, of which only the last is POOR.
func fill(n int) (*fsm.State, error) {
	s := fsm.New()
	apply := func(c *logv1.Command) error {
		c.RequestId, c.WallTime = fmt.Sprint("r", s.Revision()), timestamppb.Now()
		outcomes, _, err := s.ApplyEntry(s.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{c}})
		if err == nil && fsm.RefusalOf(outcomes[0]) != nil {
			return fsm.RefusalOf(outcomes[0])
		}
		return err
	}
	err := apply(&logv1.Command{Body: &logv1.Command_PutAdapter{PutAdapter: &logv1.PutAdapter{Adapter: adapterName}}})
	for first := 0; first < n && err == nil; first += fsm.MaxDeviceBatch {
		devices := batch(first)
		if first+len(devices) == n {
			devices[len(devices)-1].Level = quoratev1.TrustLevel_TRUST_LEVEL_POOR
		}
		err = apply(&logv1.Command{Body: &logv1.Command_RegisterDevices{RegisterDevices: &logv1.RegisterDevices{Adapter: adapterName, Devices: devices}}})
	}
	return s, err
}

func measureState(o options, t *table) error {
	before := heap()
	s, err := fill(o.all)
	if err != nil {
		return err
	}
	t.result("heap_per_device", (heap()-before)/float64(o.all), "B", bound{limit: 1024}, bound{limit: 300, aim: true})

	// The worst page: its search passes every device.
	began, found := time.Now(), 0
	for range s.Devices(fsm.DeviceFilter{Level: quoratev1.TrustLevel_TRUST_LEVEL_POOR}) {
		found++
	}
	if found != 1 {
		return fmt.Errorf("the search found %d devices at POOR, and there is one", found)
	}
	t.result(fmt.Sprint("search_page_", o.all), millis(time.Since(began)), "ms", bound{limit: 100})

	began = time.Now()
	size, err := s.Snapshot().WriteTo(io.Discard)
	if err != nil {
		return err
	}
	t.result(fmt.Sprint("snapshot_write_", o.all), millis(time.Since(began)), "ms", bound{limit: 1000})
	snapshot := bytes.NewBuffer(make([]byte, 0, size))
	if _, err := s.WriteTo(snapshot); err != nil {
		return err
	}
	began = time.Now()
	restored, err := fsm.Restore(snapshot)
	if err != nil {
		return err
	}
	t.result(fmt.Sprint("snapshot_restore_", o.all), millis(time.Since(began)), "ms", bound{limit: 1500})
	if restored.Digest() != s.Digest() {
		return errors.New("the restored state differs from the one that was written")
	}
	return nil
}
