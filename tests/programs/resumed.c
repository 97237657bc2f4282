/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Enters the vDSO's time() at each place where a thread of a checkpoint can stand. */
#include <err.h>
#include <stddef.h>
#include <sys/auxv.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { OWN_CALL = 0x567 };

static long resume(unsigned long offset, long rax)
{
	const unsigned long vdso = getauxval(AT_SYSINFO_EHDR);

	/* The call steps over the red zone. */
	__asm__ volatile("mov %2, %%r11; sub $128, %%rsp; call *%1; add $128, %%rsp"
			 : "+a"(rax)
			 : "b"(vdso + offset), "S"(vdso + OWN_CALL), "D"(NULL)
			 : "rcx", "rdx", "r8", "r11", "memory");
	return rax;
}

int main(void)
{
	const long before = syscall(SYS_time, NULL);
	const long places[][2] = {
		/* Mainline's mov, syscall and ret; then the same after endbr64. */
		{ 0x520, 0 }, { 0x525, SYS_time }, { 0x527, before },
		{ 0x524, 0 }, { 0x529, SYS_time }, { 0x52b, before },
		/* Our lea, jmp, mov, syscall and ret. */
		{ 0x55a, 0 }, { 0x561, 0 }, { OWN_CALL, 0 }, { 0x56c, SYS_time }, { 0x56e, before },
	};

	for (size_t index = 0; index < sizeof(places) / sizeof(*places); index++) {
		const long now = resume((unsigned long)places[index][0], places[index][1]);

		if (now < before || now > syscall(SYS_time, NULL))
			errx(1, "the time is %ld from %#lx on", now, places[index][0]);
	}
	return 0;
}
