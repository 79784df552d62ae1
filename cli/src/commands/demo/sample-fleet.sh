# The fleet of `fluvial demo --keep`, built with the commands of the manual. Arguments: the program, an empty folder.
#
# Everything runs on this machine: the clouds are labels, and their stores are folders. The large files are sparse, so
# they take no room.
set -eu
program=$1
cd "$2"
here=$PWD
export FLUVIAL_KUBECONFIG="$here/fleet/kubeconfig"

fluvial() { "$program" "$@" >>"$here/demo.log" 2>&1; }
step() { printf '%s\n' "$*"; }
edge=
clean_up() {
  tail -n 2 "$here/demo.log" >&2
  [ -z "$edge" ] || kill "$edge"
  fluvial down --data-dir "$here/fleet"
}
trap clean_up EXIT
trap 'exit 1' INT TERM

step "[1/6] a hub, and clusters in three clouds and a data centre"
fluvial up --detach --data-dir fleet --listen 127.0.0.1:0 --members aws-ireland,aws-virginia,azure-sweden,gcp-iowa,lab
locate() { fluvial cluster label "$1" "fluvial.io/cloud=$2" "topology.kubernetes.io/region=$3"; }
site() { # CLUSTER CLOUD REGION STORAGE PRICE
  locate "$1" "$2" "$3"
  mkdir "$4"
  fluvial storage create "$4" --cluster "$1" --uri "$here/$4" --price-per-gb-month "$5"
}
site aws-ireland aws eu-west-1 ireland 0.023
site aws-virginia aws us-east-1 virginia 0.023
site azure-sweden azure swedencentral sweden 0.018
site gcp-iowa gcp us-central1 iowa 0.02
site lab on-premises berlin lab-disks 0.005
fluvial cluster label gcp-iowa gpu=h100

# This cluster's agent is stopped again, so that the fleet has something wrong.
join=$("$program" token create --cluster factory | grep -o 'member join .*')
# shellcheck disable=SC2086 # The command is split into its words.
fluvial $join
"$program" member run --data-dir fluvial-factory >>demo.log 2>&1 &
edge=$!
tries=0
until "$program" query -o csv "select state from clusters where name = 'factory'" | grep -q Ready; do
  [ $((tries += 1)) -lt 300 ]
  sleep 0.2
done
locate factory on-premises leipzig
kill "$edge"
edge=

link() { # NAME FROM PRICE BYTES-PER-SECOND
  printf -- '---\n{apiVersion: fluvial.io/v1alpha1, kind: Link, metadata: {name: %s}, spec: ' "$1"
  printf '{from: "cloud:%s", to: "*", egressPricePerGB: %s, bandwidthBytesPerSecond: %s}}\n' "$2" "$3" "$4"
}
{
  link out-of-aws aws 0.09 8000000
  link out-of-azure azure 0.087 1000000
  link out-of-gcp gcp 0.12 8000000
  link uplink on-premises 0 8000000
} | fluvial apply -f -

step "[2/6] datasets of tables, pictures, texts and weights"
sparse() { # FOLDER PREFIX SUFFIX COUNT MEBIBYTES
  mkdir -p "$1"
  for n in $(seq -w 1 "$4"); do truncate -s "$5M" "$1/$2$n$3"; done
}
trips() { # MONTH ROWS
  mkdir -p ireland/sources/trips/2026
  awk -v month="$1" -v rows="$2" 'BEGIN {
    srand(month); split("airport,harbour,old town,university,station", zone, ",")
    print "day,from,to,km,fare"
    for (i = 0; i < rows; i++) {
      km = 1 + rand() * 18
      printf "2026-%s-%02d,%s,%s,%.1f,%.2f\n", month, 1 + i * 28 / rows, zone[1 + int(rand() * 5)], zone[1 + int(rand() * 5)], km, 3.5 + km * 1.9
    }
  }' >"ireland/sources/trips/2026/$1.csv"
}
mkdir -p lab-disks/sources/tiles/rivers iowa/sources/features iowa/sources/fare-model
for n in $(seq -w 1 24); do
  awk -v seed="$n" 'BEGIN {
    srand(seed); print "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 480 320\" width=\"480\" height=\"320\">"
    for (i = 0; i < 9; i++) printf "<path d=\"M0 %d C160 %d 320 %d 480 %d V320 H0Z\" fill=\"hsl(%d 45%% %d%%)\"/>\n", \
      i * 40 - 40, i * 40 - 90 * rand(), i * 40 - 90 * rand(), i * 40 - 40, 130 + seed + i * 9, 82 - i * 7
    print "</svg>"
  }' >"lab-disks/sources/tiles/rivers/tile-$n.svg"
done
for month in 01 02 03 04; do trips "$month" 4000; done
printf '# Taxi trips\n\nOne file a month. The figures are random.\n' >ireland/sources/trips/README.md
echo 'day,from,to,km,fare' >ireland/sources/trips/2026/draft.csv
sparse virginia/sources/web-crawl/shards part- .warc 48 512
sparse iowa/sources/checkpoints/step-40000 model- .safetensors 8 1200
sparse ireland/sources/speech/train clips- .tar 26 256
sparse sweden/sources/genomes/cohort-a sample- .bam 30 300
sparse lab-disks/sources/microscopy/plates plate- .tiff 40 100
sparse lab-disks/sources/sensors/2026 week- .bin 12 1

dataset() { # STORAGE NAME TEAM DESCRIPTION [OPTION]...
  folder=$1/sources/$2 name=$2 team=$3 description=$4
  shift 4
  fluvial dataset create "$name" --mount "$here/$folder" --label "team=$team" --description "$description" --wait "$@"
}
dataset ireland trips mobility 'Taxi trips by month'
dataset lab-disks tiles vision 'Map tiles of rivers'
dataset virginia web-crawl language 'Crawled pages for pre-training (sparse files)'
dataset iowa checkpoints language 'Weights of the last training run (sparse files)'
dataset ireland speech language 'Recorded speech (sparse files)'
dataset sweden genomes biology 'Aligned reads (sparse files)'
dataset lab-disks microscopy biology 'Scans of plates (sparse files)'
dataset lab-disks sensors factory 'Weekly sensor readings (sparse files)'
dataset iowa features mobility 'Trips prepared for training' --access-mode ReadWriteMany
dataset iowa fare-model mobility 'Predicts the fare of a trip' --access-mode ReadWriteMany

step "[3/6] versions, mirrors and caches"
fluvial sync trips --to iowa --name trips-first-copy --wait
fluvial dataset tag trips april
trips 04 4400
trips 05 4000
trips 06 4000
rm ireland/sources/trips/2026/draft.csv
fluvial sync trips --to iowa --name trips-update --wait
fluvial dataset tag trips june
fluvial sync tiles --to iowa --name tiles-to-gpus --wait
fluvial placement create near-gpus --dataset trips --dataset tiles --cluster-selector gpu=h100 --wait
fluvial sync sensors --to sweden --name sensors-mirror --follow --interval 30s --wait
fluvial dataset cat trips:README.md
fluvial protect trips --to iowa --to sweden --spread-by cloud

step "[4/6] a flow that prepares data, trains a model, copies it and backs it up"
head -c 24 /dev/urandom | base64 >password
fluvial repository create vault --cluster lab --uri "$here/vault" --password file:password
job() { # NAME AFTER INPUT OUTPUT SCRIPT
  cat <<END
    - name: $1
      kind: DataProcess
      dependsOn: [$2]
      spec:
        cluster: gcp-iowa
        dataset: {name: $3, mountPath: /mnt}
        processor:
          script:
            command: [sh]
            volumes: [{name: out, persistentVolumeClaim: {claimName: $4}}]
            volumeMounts: [{name: out, mountPath: /media}]
            source: |
              $5
END
}
{
  cat <<END
apiVersion: fluvial.io/v1alpha1
kind: DataFlow
metadata: {name: train-fares}
spec:
  steps:
    - {name: prefetch, kind: DataLoad, spec: {dataset: {name: trips, namespace: default}, cluster: gcp-iowa}}
END
  # Jobs mount their datasets, which needs root.
  last=prefetch result=trips
  if [ "$(id -u)" = 0 ] && [ -c /dev/fuse ]; then
    job prepare prefetch trips features \
      'for f in /mnt/2026/*.csv; do echo "reading $f" >&2; tail -n +2 $f | cut -d, -f4,5; done >/media/km-fare.csv'
    job train prepare features fare-model \
      "awk -F, '{ km += \$1; fare += \$2 } NR % 4000 == 0 { print NR, \"trips:\", fare / km, \"per km\" }' /mnt/km-fare.csv | tee /media/model.txt"
    last=train result=fare-model
  fi
  cat <<END
    - name: publish
      kind: DataMigrate
      dependsOn: [$last]
      spec: {mode: sync, from: {dataset: {name: $result}}, to: {storage: {name: virginia}}}
    - {name: back-up, kind: DataBackup, dependsOn: [$last], spec: {dataset: tiles, repository: vault}}
END
} | fluvial flow run -f - --name train-fares --wait

step "[5/6] operations that fail, run for a long time, or are paused"
fluvial sync tiles --to ireland --name tiles-copy --wait
echo damaged >ireland/tiles/rivers/tile-07.svg
rm ireland/tiles/rivers/tile-19.svg
fluvial verify tiles --name tiles-check || true
fluvial sync web-crawl --to iowa --name crawl-to-gcp --max-cost 1 --wait || true
fluvial sync genomes --to lab-disks --name genomes-to-lab
fluvial sync checkpoints --to sweden --name checkpoints-archive

step "[6/6] the catalog as Parquet, in a dataset of its own"
fluvial catalog export --to lab-disks --name sample
fluvial dataset create catalog --mount "$here/lab-disks/_catalog/sample" --description "This fleet's catalog as Parquet" --wait
fluvial op pause checkpoints-archive

trap - EXIT
cat <<END

The fleet is running. To look at it:
  export FLUVIAL_KUBECONFIG='$FLUVIAL_KUBECONFIG'
  fluvial ui
To stop and remove it:
  fluvial down && rm -r '$here'
END
