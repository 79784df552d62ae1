# Checks what docs/guides/several-teams.md has done, before it stops the fleet.
diff -r vision/photos archive/vision.photos
diff -r vision/photos overseas/vision.photos
diff -r finance/payroll archive/finance.payroll
test -z "$(find overseas -name may.csv)"
fluvial query -o csv 'select uri from sources' | grep archive/vision.photos
until fluvial query -o csv 'select namespace, storage from outside_grants' | grep vision,overseas; do sleep 0.1; done

# A team finds its own places and snapshots, and no others.
fluvial storage create secret --cluster ohio --uri "$PWD/secret"
vision storage list | tee listed | grep archive
! grep 'secret\|overseas' listed || exit 1
vision cluster list | grep paris
vision get accessgrants | tee listed | grep "paris:$PWD/vision"
! grep finance listed || exit 1
vision repository snapshots vault | grep vision/photos
finance repository snapshots vault -n finance > listed
! grep vision listed || exit 1
vision op list -A | grep vision
vision query -n vision 'select 1'
vision sync photos --to archiv 2> listed && exit 1
grep 'it may use the Storages archive;' listed
vision sync ./vision/photos --to ./secret/photos 2> listed && exit 1
grep 'choose one of archive' listed
