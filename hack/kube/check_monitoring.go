// Decode a JSON list of the Prometheus Operator's objects into its Go types. A field that the type
// lacks, or a value of another type, is printed, and the exit code is 1.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	strict "sigs.k8s.io/json"
)

func check(object json.RawMessage) error {
	var head meta.PartialObjectMetadata
	if err := json.Unmarshal(object, &head); err != nil {
		return err
	}
	typed, isKnown := map[string]any{
		monitoring.PodMonitorsKind:     &monitoring.PodMonitor{},
		monitoring.PrometheusRuleKind:  &monitoring.PrometheusRule{},
		monitoring.ServiceMonitorsKind: &monitoring.ServiceMonitor{},
	}[head.Kind]
	if !isKnown || head.APIVersion != monitoring.SchemeGroupVersion.String() {
		return fmt.Errorf("no type for %s of %s", head.Kind, head.APIVersion)
	}
	// Unlike encoding/json, this compares the case of field names, as the API server does.
	faults, err := strict.UnmarshalStrict(object, typed)
	if err = errors.Join(append(faults, err)...); err != nil {
		return fmt.Errorf("%s %s: %w", head.Kind, head.Name, err)
	}
	return nil
}

func main() {
	log.SetFlags(0)
	var objects []json.RawMessage
	faults := json.NewDecoder(os.Stdin).Decode(&objects)
	for _, object := range objects {
		faults = errors.Join(faults, check(object))
	}
	if faults != nil {
		log.Fatal(faults)
	}
}
