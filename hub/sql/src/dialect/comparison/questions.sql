-- One query a line. Each must be answered.
select name from files where name like 'a\_b%' or name ilike 'école%' order by 1
select dataset, count(*), sum(size) / 1024 / 1024 as MiB from files group by dataset order by count desc, 1
select d::date, count(f.path) from generate_series(date '2024-03-29', '2024-04-01', interval '1 day') d left join files f on modified_at::date = d group by d order by d
select * from generate_series(timestamp '2024-01-31', '2024-05-01', '1 month') with ordinality as t(month, n)
select sum(n) / 4 from generate_series(9, 0, -2) n
select generate_series(1, 3)
select part, count(path) from files, unnest(string_to_array(path, '/')) part group by 1 order by 2 desc, 1
select jsonb_object_keys(labels::jsonb) as key, count(*) from operations group by key order by 1
select name, l.key, value from operations cross join lateral jsonb_each_text(labels::jsonb) l order by 1, 2
select tag from operations, jsonb_array_elements_text(labels::jsonb -> 'tags') tag order by 1
with files as (select * from files where size > 1) select count(*) from files
with recursive days(day) as (select date '2024-02-27' union all select day + 1 from days where day < '2024-03-02') select * from days
select * from (select size, dataset from files) f full join (values ('a', 1.5), ('z', 2)) v(dataset, price) using (dataset) order by 1, 2
select name, (select max(size) from files f where f.dataset = o.dataset) from operations o order by 1 fetch first 3 rows only
(select size from files order by size desc limit 1) union all (select size from files order by size limit 1)
select 1 union select 2 intersect select 2 order by 1
select name, avg(cost) over w from operations window w as (order by name rows between 2 preceding and current row) order by 1 offset 3
select array(select distinct dataset from files order by 1), 0.1 + 0.2 = 0.3, 1e3 / 16, E'a\\b', pg_size_bytes('1.5 GB')
select finished_at - started_at as took, count(*) from operations group by took having count(*) > 0 order by took
select interval '1 day' * n + interval '24 hours' * (1 - n) = '1 day', count(*) from generate_series(0, 1) n group by 1
select "public"."files"."dataset", cast(date_trunc('week', "public"."files"."modified_at" + interval '1 day') as date) + interval '-1 day' as "Week" from "public"."files" order by 1, "Week"
select case dataset when 'a' then modified_at end, exists (select 1 from operations o where o.bytes_done = size) from files order by 1, 2
select coalesce(dataset, 'all'), lower(phase) p, count(dataset), grouping(dataset, lower(phase)) from operations group by rollup (dataset, p) order by grouping(dataset), 1, 2, 4
select upper(phase), o.phase from operations o group by grouping sets ((1), (phase), ()) having phase is null or count(*) > 1 order by 1, 2
select o.name, f.* from operations o left join lateral (select path, size / 3.0 third, modified_at from files where dataset = o.dataset and size > bytes_done order by size desc, path limit 2) f on true order by 1, 2
select day, n from generate_series(date '2024-03-29', '2024-04-01', '1 day') day left join (select date_trunc('day', modified_at) as day, count(*) n from files group by 1) f using (day) order by 1
select jsonb_agg(jsonb_build_object('name', name, 'big', cost > 1, 'l', labels::jsonb) order by name), jsonb_object_agg(name, files_done) from operations
select count(distinct (dataset, phase)) from operations o where exists (select from files where size = o.bytes_done)
select name not ilike all (array['%.txt', 'é%']), floor(log(10, 1000)), modified_at + interval '1 month - 1 day' from files order by 1, 3
select regexp_replace(path, '[^/]*$', 'x', 'g'), regexp_replace(name, 't*', '-', 'g'), regexp_count(path, '/'), regexp_count(name, 't*') from files order by path
select regexp_split_to_array(path, '[/.t]'), regexp_split_to_array(name, '\s*'), regexp_split_to_array(name, '') from files order by path
select word, count(*) from files, regexp_split_to_table(path, '[/. ]+') word group by 1 order by 1
select p[1:2], p[2:], t.p[:1], p[0:99], p[3:1], array_to_string(p[1:cardinality(p) - 1], '/') from (select path, string_to_array(path, '/') p from files) t order by path
select dataset, percentile_cont(array[0.25, 0.5]) within group (order by size), percentile_disc(array[0, 1]) within group (order by modified_at desc) from files group by 1 order by 1
select percentile_cont(array[0.5]) within group (order by size) filter (where size < 0) from files
