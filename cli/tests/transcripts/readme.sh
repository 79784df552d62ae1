# The folder that the README's first transcript copies.
mkdir -p trips/2026 && head -c 3000000 /dev/zero >trips/2026/all.parquet && mkfifo trips/upload.pipe
for day in $(seq 365); do echo km,fare >trips/2026/day-$day.csv; done
