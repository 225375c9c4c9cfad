//! System tests with real processes: the `tidewater` program is run as users do, and is killed,
//! paused and deprived of resources.
//!
//! Each test has its own folder, ports and processes. It ends its processes by their IDs, and fails
//! if any remain. Tests that this machine can't run are listed as ignored, with the reason.
//! `TIDEWATER_SEED=N` changes the random times of kills, and a failure prints its seed.

mod adoption;
mod ageing;
mod api;
mod arrays;
mod attempts;
mod autoscaling;
mod backup;
mod bad_starts;
mod balancer;
mod budgets;
mod certificates;
mod chart;
mod clients;
mod clouds;
mod commands;
mod compute_domains;
mod conformance;
mod console;
mod cordons;
mod crashes;
mod cut;
mod damage;
mod dashboard;
mod demo;
mod deploy;
mod dev;
mod doctor;
mod environment;
mod exhausted;
mod failover;
mod federation;
mod fenced;
mod flux;
mod full_fleet;
mod gpus;
mod grace;
mod histories;
mod hub;
mod install;
mod issuers;
mod kinds;
mod kubectl;
mod kubernetes;
mod landing;
mod laptop;
mod large;
mod leadership;
mod ledger;
mod linearizability;
mod manifests;
mod monitoring;
mod native_ray;
mod nodes;
mod operators;
mod packages;
mod parity;
mod paths;
mod pauses;
mod pipelines;
mod planes;
mod pod_policy;
mod prices;
mod program;
mod proxies;
mod readme;
mod real_node;
mod relay;
mod releases;
mod rights;
mod schedules;
mod shares;
mod sign_in;
mod takeover;
mod tokens;
mod torch;
mod upgrades;
mod upkeep;
mod usage;
mod users;
mod workstation;

use std::process::ExitCode;

use environment::TestEnvironment;
use libtest_mimic::{Arguments, Completion, Failed, Trial};
use testbed::images::program::PackError;
use testbed::{BuildError, ImageError, MissingPrerequisite};

/// The result of a test.
pub enum TestResult {
    /// The test has passed.
    Passed,
    /// This machine can't run the test.
    Unsupported(String),
}

type Test = fn(&TestEnvironment) -> anyhow::Result<TestResult>;

// The longest tests come first, so that others run beside all of them. Tests that mostly wait stand
// between those with Kubernetes clusters, so that only two of the latter run at once. `tests/suites`
// runs those with Ray, Spark or PyTorch separately.
const TESTS: &[(&str, Test)] = &[
    ("real_node::ray_spark_and_batch_run_exactly_once", real_node::frameworks),
    ("torch::resumes_from_a_volume_after_an_eviction", torch::resumes_in_pods),
    ("laptop::pipeline_runs_on_dev", laptop::python::pipeline),
    ("pipelines::ray_jobs_survive_queue_failover_and_preemption", pipelines::ray::as_processes),
    ("pipelines::ray_client_signs_in", pipelines::ray::signs_in),
    ("pipelines::spark_submit_and_kubectl_work", pipelines::spark::with_kubectl),
    ("pipelines::spark_submit_signs_in", pipelines::spark::signs_in),
    ("torch::members_form_one_group_as_processes", torch::as_processes),
    ("leadership::workloads_run_once_across_agent_leader_changes", leadership::moves),
    ("cut::partition_moves_only_failover_workloads", cut::of_a_living_agent),
    ("failover::cluster_failover_never_overlaps_attempts", failover::of_a_cluster_that_is_cut_off),
    ("backup::restore_neither_restarts_nor_stops_running_jobs", backup::restored_while_jobs_run),
    ("backup::new_coordinators_adopt_running_jobs", backup::of_new_coordinators),
    ("sign_in::renewal_keeps_api_host_names", sign_in::renewal),
    ("backup::works_on_a_lone_replica", backup::of_a_lone_replica),
    ("readme::two_cluster_setup_works_as_documented", readme::as_written),
    ("parity::jobs_end_as_on_kubernetes", parity::jobs),
    ("schedules::ticks_run_once_through_failovers_and_a_restore", schedules::through_faults),
    ("grace::a_preempted_job_resumes_where_it_stopped", grace::of_processes),
    ("cordons::drain_moves_workloads_to_other_cluster", cordons::drained_and_removed),
    ("monitoring::prometheus_agrees_with_api_across_leaders", monitoring::scraped),
    ("monitoring::alerts_have_runbooks_and_pass_their_cases", monitoring::alert_rules),
    ("monitoring::sign_in_hides_pools_from_probes", monitoring::private_pools),
    ("cordons::node_drain_moves_whole_gang", cordons::node_drained),
    ("arrays::each_index_runs_once_across_restart_and_rerun", arrays::sweep),
    ("schedules::cron_jobs_behave_as_on_kubernetes", schedules::cron_jobs::behave_as_on_kubernetes),
    ("usage::outlives_leader_workloads_and_cluster", usage::outlives_its_sources),
    ("console::every_action_works_by_keyboard", console::actions),
    ("prices::new_prices_need_no_restart", prices::reloaded),
    ("demo::succeeds_and_cleans_up", demo::plain),
    ("demo::survives_leader_kill", demo::chaos),
    ("pauses::agent_paused_beyond_lease_recovers", pauses::agent),
    ("nodes::readings_stream_and_silent_nodes_go_stale", nodes::stream),
    ("upgrades::rolling_upgrade_keeps_workload_running", upgrades::one_by_one),
    ("rights::agent_rbac_is_sufficient_and_minimal", rights::all_and_no_more),
    ("install::installed_federation_survives_replica_move", install::as_it_is),
    ("conformance::clients_see_same_behaviour_as_with_crds", conformance::with_crds),
    ("kubectl::everyday_commands_work", kubectl::daily_work),
    ("kubectl::objects_decode_with_kube_rs", kubectl::kube_rs),
    ("hub::aggregated_api_enforces_hub_rbac", hub::decides),
    ("dev::runs_workloads_and_answers_every_command", dev::answers),
    ("sign_in::teams_are_isolated", sign_in::two_teams),
    ("sign_in::coordinator_reloads_files_and_fails_closed", sign_in::of_a_coordinator),
    ("proxies::client_works_behind_a_proxy", proxies::all_requests),
    ("sign_in::works_in_a_browser", sign_in::in_a_browser),
    ("landing::gangs_start_whole_or_name_their_obstacle", landing::cases::all),
    ("laptop::code_outlives_coordinators", laptop::code::outlives_coordinators),
    ("laptop::code_is_kept_in_a_bucket", laptop::code::in_a_bucket),
    ("laptop::daily_commands_work", laptop::daily::commands),
    ("laptop::commands_run_in_processes", laptop::enter::processes),
    ("laptop::only_submitter_and_admins_enter", laptop::enter::needs_the_submitter),
    ("laptop::pods_get_code_and_commands", laptop::pods::get_code_and_commands),
    ("laptop::python_package_survives_failovers", laptop::python::package),
    ("laptop::python_package_shares_the_sign_in", laptop::python::sign_in),
    ("dev::sigterm_stops_workloads_and_restart_retries_them", dev::ends_and_comes_back),
    ("doctor::names_faults_of_coordinators", doctor::coordinators::faults),
    ("doctor::names_faults_in_kubernetes", doctor::kubernetes::faults),
    ("doctor::dropped_udp_and_recovery_are_reported", doctor::links::dropped_udp),
    ("doctor::rejected_agents_name_the_cause", doctor::links::rejections),
    ("doctor::listeners_accept_ipv4_and_ipv6", doctor::links::dual_stack),
    ("packages::installed_package_runs_jobs_without_checkout", packages::debian),
    ("packages::release_has_equivalent_image_and_all_files", packages::release),
    ("dev::log_filter_selects_by_span", dev::logs_spans),
    ("dev::signal_during_startup_exits_cleanly", dev::ends_while_starting),
    ("dev::restart_after_kill_recovers_running_workloads", dev::killed_and_comes_back),
    ("dev::tolerates_closed_output_pipes", dev::unread),
    ("bad_starts::errors_print_one_line_and_clean_up", bad_starts::one_line_each),
    ("bad_starts::roles_report_unusable_resources", bad_starts::roles),
    ("bad_starts::full_disk_is_reported", bad_starts::full_disk),
    ("adoption::old_manifests_move_to_the_chart", adoption::of_old_manifests),
    ("ledger::checker_detects_duplicate_and_missing_runs", ledger::finds_faults),
    ("crashes::coordinator_kills_never_lose_or_duplicate_work", crashes::coordinators),
    ("crashes::agent_kills_never_lose_or_duplicate_work", crashes::agents),
    ("crashes::total_crash_never_loses_or_duplicates_work", crashes::everything),
    ("crashes::restarted_replicas_rejoin_immediately", crashes::back_at_once),
    ("histories::are_linearizable_while_coordinators_are_killed", histories::linearizable),
    ("histories::checker_detects_planted_stale_reads", histories::stale_reads),
    ("histories::checker_detects_invalid_histories", histories::finds_faults),
    ("attempts::attempt_outlives_agent_and_reports_once", attempts::outlive_their_agent),
    ("attempts::agent_crash_during_launch_starts_attempt_once", attempts::killed_in_mid_launch),
    ("landing::random_gangs_land_as_planned", landing::random::gangs),
    ("chart::adopts_kustomize_installations", chart::lifecycle::adopts_kustomize_installations),
    ("schedules::ticks_match_those_of_kubernetes", schedules::timetables::match_the_library),
    ("parity::tolerated_differences_are_documented", parity::are_documented),
    ("parity::checker_detects_other_differences", parity::are_not_overlooked),
    ("attempts::killed_guard_causes_retry", attempts::guard_killed),
    ("attempts::cancellation_applies_after_agent_restart", attempts::cancelled_without_agent),
    ("attempts::wiped_agent_requires_manual_forget", attempts::forgotten),
    ("attempts::end_attempts_flag_stops_attempts_on_exit", attempts::ended_with_their_agent),
    ("attempts::duplicate_agent_identity_never_duplicates_work", attempts::two_agents_of_one_cluster),
    ("attempts::attempt_survives_full_agent_disk", attempts::full_disk),
    ("pauses::leader_pause_causes_no_retries", pauses::leader),
    ("paths::address_change_causes_no_retries", paths::changed),
    ("exhausted::resource_exhaustion_never_loses_or_duplicates_work", exhausted::files_and_memory),
    ("pauses::machine_pause_causes_no_retries", pauses::everything),
    ("damage::wiped_coordinator_recovers_from_peers", damage::lost),
    ("upkeep::jobs_survive_growth_and_new_disks", upkeep::replicas::grow_and_replace_disks),
    ("upkeep::processes_survive_ca_replacement", upkeep::ca::of_processes),
    ("upkeep::pods_survive_ca_replacement", upkeep::ca::of_kubernetes),
    ("upkeep::replaced_user_ca_is_rejected", upkeep::ca::of_users),
    ("kinds::built_in_kinds_survive_losses_and_preemption", kinds::lifecycle::of_kubernetes_and_kuberay),
    ("damage::truncated_log_is_repaired_or_rejected", damage::shortened),
    ("damage::a_flipped_bit_is_never_served", damage::flipped),
    ("damage::corrupt_agent_journal_never_duplicates_attempts", damage::journal),
    ("kinds::services_scale_and_roll_out_within_quota", kinds::serving::scale_and_roll_out),
    ("certificates::agent_cannot_impersonate_another_cluster", certificates::other_cluster),
    ("certificates::replica_from_another_ca_is_rejected", certificates::other_authority),
    ("certificates::replica_with_wrong_certificate_fails_to_start", certificates::other_replica),
    ("certificates::revoked_agent_needs_new_key", certificates::revoked),
    ("certificates::revoking_a_replica_names_its_clusters", certificates::revoked_issuer),
    ("budgets::bound_the_cost_of_all_routes", budgets::of_all_routes),
    ("budgets::lists_and_watches_do_not_load_the_archive", budgets::is_not_loaded),
    ("users::jobs_have_isolated_files_and_environment", users::separated),
    ("kinds::invented_kind_runs_without_code", kinds::added::run_without_code),
    ("nodes::gpu_fault_is_reported_as_failure_cause", nodes::fault),
    ("nodes::idle_job_beside_busy_one_times_out", nodes::idle_timeout),
    ("nodes::rejected_nodes_report_reason", nodes::refused),
    ("nodes::duplicate_node_replaces_older_process", nodes::twins),
    ("commands::input_errors_include_location_and_hint", commands::bad_input),
    ("commands::log_follow_survives_leader_kill", commands::followed_through_a_kill),
    ("dashboard::serves_ray_and_spark_uis_while_running", dashboard::of_ray_and_spark),
    ("kubernetes::workloads_run_once_despite_agent_kill", kubernetes::placed_once),
    ("manifests::jobs_keep_kubernetes_semantics", manifests::follow_kubernetes),
    ("chart::kustomize_folders_are_current", chart::values::kustomize_folders_are_current),
    ("chart::bad_values_are_rejected", chart::values::bad_values_are_rejected),
    ("chart::only_startup_settings_restart_pods", chart::values::only_startup_settings_restart_pods),
    ("chart::settings_reach_their_objects", chart::values::settings_reach_their_objects),
    ("chart::monitoring_follows_roles", chart::values::monitoring_follows_roles),
    ("chart::cloud_values_meet_requirements", chart::clouds::cloud_values_meet_requirements),
    ("releases::old_data_opens_completely", releases::data_opens),
    ("releases::old_metrics_still_exist", releases::metrics_remain),
    ("releases::old_flags_still_exist", releases::flags_remain),
    ("autoscaling::short_delivery_moves_gang_to_next_cluster", autoscaling::short_delivery_moves_on),
    ("clouds::gpu_jobs_run_on_matching_nodes", clouds::run_gpu_jobs),
    ("rights::checker_detects_missing_and_unused_permissions", rights::finds_faults),
    ("tokens::signatures_verify_against_published_keys", tokens::signatures_verify_against_published_keys),
    ("full_fleet::churn_does_not_delay_reclaim", full_fleet::reclaim_under_churn),
    ("full_fleet::unplaceable_demand_idles_no_gpu", full_fleet::unplaceable_demand),
    ("full_fleet::gangs_reclaim_in_parallel", full_fleet::parallel_reclaim),
    ("full_fleet::urgent_gangs_preempt_in_parallel", full_fleet::parallel_priorities),
    ("full_fleet::gpu_owner_preempts_cpu_job", full_fleet::cpu_job_in_the_way),
    ("full_fleet::min_run_time_postpones_preemption", full_fleet::min_run_time),
    ("full_fleet::fair_share_overtakes_a_sweep", full_fleet::fair_share),
    ("shares::gpu_is_never_oversubscribed", shares::of_one_gpu),
    ("commands::queued_gang_explains_wait_then_starts", commands::waiting_gang),
    // This test is last, because it leaves little CPU to others.
    ("large::a_thousand_nodes_run_each_workload_once", large::of_a_thousand_nodes),
];

/// Tests that run only with `--ignored` or `tests/run --full`, before a release.
const BEFORE_RELEASE: &[(&str, Test)] = &[
    ("upkeep::kubernetes_procedures_work_as_documented", upkeep::installed::as_written),
    ("operators::job_failures_are_final_except_driver_loss", operators::decide_ends),
    ("manifests::missing_object_moves_job_to_next_cluster", manifests::missing_objects),
    ("issuers::external_issuers_authenticate_users_and_service_accounts", issuers::of_others),
    ("clients::informers_and_watchers_follow_all_changes", clients::follow_changes),
    ("adoption::old_release_upgrades_under_a_job", adoption::of_old_release),
    ("adoption::current_manifests_move_to_the_chart", adoption::of_current_manifests),
    ("flux::syncs_workloads_and_pools_and_finds_them_healthy", flux::syncs),
    ("grace::ray_and_spark_processes_save_state", grace::of_frameworks),
    ("grace::jobs_save_state_in_pods", grace::in_pods),
    ("grace::spark_saves_state_in_pods", grace::of_spark_in_pods),
    ("kinds::operators_survive_losses_and_preemption", kinds::lifecycle::of_other_operators),
    ("kinds::leader_worker_set_scales_and_rolls_out", kinds::serving::of_leader_worker_sets),
    ("kinds::ray_service_serves_through_an_upgrade", kinds::ray_serve::serves_through_an_upgrade),
    ("kinds::pytorch_job_and_job_set_train_in_pods", kinds::training::in_real_pods),
    ("laptop::pipeline_runs_in_pods", laptop::pods::run_the_pipeline),
    ("pipelines::ray_jobs_run_in_pods", pipelines::ray::in_pods),
    ("pipelines::ray_client_works_on_tidewater", pipelines::ray::client_on_tidewater),
    ("pipelines::ray_client_works_on_a_real_head", pipelines::ray::client_on_a_real_head),
    ("pipelines::tools_work_on_tidewater", pipelines::tools::on_tidewater),
    ("pipelines::tools_work_on_kubernetes", pipelines::tools::on_kubernetes),
    ("pipelines::spark_submit_behaves_as_on_kubernetes", pipelines::spark::as_on_kubernetes),
    ("torch::lightning_and_accelerate_form_one_group", torch::with_trainers),
];

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Each test starts several processes. More tests at once would only overload the machine.
    arguments.test_threads.get_or_insert(3);
    if !arguments.list
        && let Err(error) = program::build()
    {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    let trial = |(name, test): &'static (&str, Test)| Trial::ignorable_test(*name, move || run(name, *test));
    let before_release = BEFORE_RELEASE.iter().map(|test| trial(test).with_ignored_flag(true));
    let trials = TESTS.iter().map(trial).chain(before_release).collect();
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn run(name: &str, test: Test) -> Result<Completion, Failed> {
    let began = std::time::Instant::now();
    let test_env = TestEnvironment::new(name).map_err(|e| format!("{e:#}"))?;
    let outcome = test(&test_env);
    // Remaining processes are reported only if the test itself has passed. A failed test ends its
    // processes, and its own error matters more.
    let outcome = outcome.and_then(|done| test_env.finish().map(|()| done));
    eprintln!("    {name}: {:.1} s", began.elapsed().as_secs_f64());
    match outcome {
        Ok(TestResult::Passed) => Ok(Completion::Completed),
        Ok(TestResult::Unsupported(why)) => Ok(Completion::ignored_with(why)),
        Err(error) if is_missing_prerequisite(&error) => Ok(Completion::ignored_with(format!("{error:#}"))),
        Err(error) => Err(format!("{error:#}").into()),
    }
}

/// Returns true if the test bed reports that this machine lacks a prerequisite.
fn is_missing_prerequisite(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(BuildError::is_missing_prerequisite)
        || error.downcast_ref().is_some_and(ImageError::is_missing_prerequisite)
        || error.is::<MissingPrerequisite>()
        || matches!(error.downcast_ref(), Some(PackError::Licence(_)))
}
